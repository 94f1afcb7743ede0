package service

import (
	_ "embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/windows"

	"coffer/internal/durable"
)

// menuIcon contains app/web/assets/icon.svg as PNG images of 48 and 256 pixels.
//
//go:embed coffer.ico
var menuIcon []byte

// addToMenu creates the Start menu entry that opens the web UI. The "coffer off" command does not remove this entry.
func addToMenu() error {
	icon := filepath.Join(filepath.Dir(installedPath()), "coffer.ico")
	if err := durable.WriteFile(icon, menuIcon, 0o600); err != nil {
		return err
	}

	menu := filepath.Join(os.Getenv("AppData"), `Microsoft\Windows\Start Menu\Programs`)
	if err := os.MkdirAll(menu, 0o700); err != nil {
		return err
	}
	return writeShortcut(filepath.Join(menu, "coffer.lnk"), installedPath(), "web", icon)
}

// The IDs of the class ShellLink and of its interfaces IShellLinkW and IPersistFile, from shobjidl.h and objidl.h.
var (
	classShellLink = systemID(0x00021401)
	idShellLink    = systemID(0x000214f9)
	idPersistFile  = systemID(0x0000010b)
)

// systemID returns the GUID {n-0000-0000-C000-000000000046}. The basic classes and interfaces of COM differ only in n.
func systemID(n uint32) *windows.GUID {
	return &windows.GUID{Data1: n, Data4: [8]byte{0xc0, 0, 0, 0, 0, 0, 0, 0x46}}
}

// Vtable indexes of the methods of these interfaces.
const (
	queryInterface = 0
	release        = 2

	setArguments    = 11
	setShowCommand  = 15
	setIconLocation = 17
	setPath         = 20

	save = 6
)

// comObject is an interface of a COM object.
type comObject struct{ methods *[setPath + 1]uintptr }

// call invokes the method at the given vtable index.
//
//go:uintptrescapes
func (o *comObject) call(method int, args ...uintptr) error {
	result, _, _ := syscall.SyscallN(o.methods[method], append([]uintptr{uintptr(unsafe.Pointer(o))}, args...)...)
	return comError(result)
}

// callWith invokes the COM method at the given vtable index with two arguments: a string, converted to UTF-16, and an
// integer. Methods that take only a string ignore the integer.
func (o *comObject) callWith(method int, text string, more uintptr) error {
	wide, err := windows.UTF16PtrFromString(text)
	if err != nil {
		return err
	}
	return o.call(method, uintptr(unsafe.Pointer(wide)), more)
}

// release frees the interface. The method returns a count, and cannot fail.
func (o *comObject) release() { _ = o.call(release) }

// comError converts an HRESULT to an error. It returns nil unless the HRESULT is negative, which indicates failure.
func comError(result uintptr) error {
	if int32(result) < 0 {
		return fmt.Errorf("COM error %#x", uint32(result))
	}
	return nil
}

// writeShortcut lets the shell write a shortcut file that runs program with an argument.
func writeShortcut(file, program, argument, icon string) error {
	// COM is initialized per thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	err := windows.CoInitializeEx(0, windows.COINIT_APARTMENTTHREADED)
	if err != nil && !errors.Is(err, syscall.Errno(windows.S_FALSE)) {
		return fmt.Errorf("starting COM: %w", err)
	}
	defer windows.CoUninitialize()

	var link *comObject
	result, _, _ := windows.NewLazySystemDLL("ole32.dll").NewProc("CoCreateInstance").Call(
		uintptr(unsafe.Pointer(classShellLink)), 0, windows.CLSCTX_INPROC_SERVER,
		uintptr(unsafe.Pointer(idShellLink)), uintptr(unsafe.Pointer(&link)))
	if err := comError(result); err != nil {
		return fmt.Errorf("creating a shortcut: %w", err)
	}
	defer link.release()

	// The console begins minimized, so that no black window appears before the program closes it.
	err = errors.Join(
		link.callWith(setPath, program, 0),
		link.callWith(setArguments, argument, 0),
		link.callWith(setIconLocation, icon, 0),
		link.call(setShowCommand, windows.SW_SHOWMINNOACTIVE),
	)
	if err != nil {
		return fmt.Errorf("configuring a shortcut: %w", err)
	}

	var saver *comObject
	err = link.call(queryInterface, uintptr(unsafe.Pointer(idPersistFile)), uintptr(unsafe.Pointer(&saver)))
	if err != nil {
		return fmt.Errorf("opening a shortcut: %w", err)
	}
	defer saver.release()
	if err := saver.callWith(save, file, 0); err != nil {
		return fmt.Errorf("writing %s: %w", file, err)
	}
	return nil
}
