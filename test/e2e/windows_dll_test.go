package e2e

import (
	"bytes"
	"debug/pe"
	"encoding/binary"
)

// prngDLL makes bcryptprimitives.dll, which Go programs load at their start and which Wine 8 lacks. It contains no
// code. Its only function forwards calls to advapi32.dll, which has the same function under another name.
func prngDLL() []byte {
	const page, block = 0x1000, 0x200 // alignment in memory, in the file
	const functions, names, ordinals, text = page + 40, page + 44, page + 48, page + 50
	const name, function, target = "bcryptprimitives.dll\x00", "ProcessPrng\x00", "advapi32.SystemFunction036\x00"
	var b bytes.Buffer
	put := func(parts ...any) {
		for _, p := range parts {
			_ = binary.Write(&b, binary.LittleEndian, p) // never fails for a bytes.Buffer
		}
	}
	mz := [64]byte{0: 'M', 1: 'Z', 60: 64}
	section := pe.SectionHeader32{Name: [8]uint8{'.', 'e', 'd', 'a', 't', 'a'}, VirtualSize: block, VirtualAddress: page,
		SizeOfRawData: block, PointerToRawData: block, Characteristics: pe.IMAGE_SCN_CNT_INITIALIZED_DATA | pe.IMAGE_SCN_MEM_READ}
	header := pe.OptionalHeader64{Magic: 0x20b, ImageBase: 0x7ffc12340000, SectionAlignment: page, FileAlignment: block, MajorOperatingSystemVersion: 6,
		MajorSubsystemVersion: 6, SizeOfImage: 2 * page, SizeOfHeaders: block, Subsystem: pe.IMAGE_SUBSYSTEM_WINDOWS_CUI, NumberOfRvaAndSizes: 16}
	header.DataDirectory[pe.IMAGE_DIRECTORY_ENTRY_EXPORT] = pe.DataDirectory{VirtualAddress: page, Size: block}
	put(mz, []byte("PE\x00\x00"), pe.FileHeader{Machine: pe.IMAGE_FILE_MACHINE_AMD64, NumberOfSections: 1, SizeOfOptionalHeader: 240,
		Characteristics: pe.IMAGE_FILE_EXECUTABLE_IMAGE | pe.IMAGE_FILE_LARGE_ADDRESS_AWARE | pe.IMAGE_FILE_DLL}, header, section)
	b.Write(make([]byte, block-b.Len()))
	put([]uint32{0, 0, 0, text, 1, 1, 1, functions, names, ordinals}, // IMAGE_EXPORT_DIRECTORY
		uint32(text+len(name)+len(function)), uint32(text+len(name)), uint16(0), []byte(name+function+target))
	b.Write(make([]byte, 2*block-b.Len()))
	return b.Bytes()
}
