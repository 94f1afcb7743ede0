package serve

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
)

// Owner returns the ID of the user at the remote end of a TCP connection within this machine, or "" if it is unknown.
// Only Linux tells it, and only after the server has accepted the connection.
func Owner(local, remote string) string {
	here, err := netip.ParseAddrPort(local)
	if err != nil {
		return ""
	}
	there, err := netip.ParseAddrPort(remote)
	if err != nil {
		return ""
	}

	// These are the columns of the tables.
	const source, destination, user, inode = 1, 2, 7, 9

	// A socket for IPv6 also speaks IPv4.
	for _, file := range []string{"/proc/net/tcp", "/proc/net/tcp6"} {
		// Other systems lack these files. The wanted line describes the client's socket, so its source is the remote
		// address.
		table, _ := os.ReadFile(file)
		from, to := kernelName(there, file), kernelName(here, file)
		for line := range strings.Lines(string(table)) {
			// A connection that is closed, or not yet accepted, has no inode. It may seem to belong to root.
			fields := strings.Fields(line)
			if len(fields) <= inode || fields[inode] == "0" {
				continue
			}
			if fields[source] == from && fields[destination] == to {
				return fields[user]
			}
		}
	}
	return ""
}

// kernelName formats an address like a file in /proc/net.
func kernelName(a netip.AddrPort, file string) (text string) {
	ip := net.IP(a.Addr().AsSlice())
	if strings.HasSuffix(file, "6") {
		ip = ip.To16()
	}

	// The kernel prints each four bytes of the address as a number in the byte order of the processor.
	for ; len(ip) > 0; ip = ip[4:] {
		text += fmt.Sprintf("%08X", binary.NativeEndian.Uint32(ip))
	}
	return fmt.Sprintf("%s:%04X", text, a.Port())
}
