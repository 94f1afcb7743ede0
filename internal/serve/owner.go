package serve

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
)

// PeerUID returns the user ID at the remote end of a TCP connection within this machine, or "" if it is unknown. It
// works only on Linux, and only once the server has accepted the connection.
func PeerUID(local, remote string) string {
	here, err := netip.ParseAddrPort(local)
	if err != nil {
		return ""
	}
	there, err := netip.ParseAddrPort(remote)
	if err != nil {
		return ""
	}

	// Column indexes in /proc/net/tcp.
	const source, destination, user, inode = 1, 2, 7, 9

	// An IPv6 socket can also carry IPv4 connections.
	for _, file := range []string{"/proc/net/tcp", "/proc/net/tcp6"} {
		// The files exist only on Linux. Look for the client's socket, whose source is the remote address.
		table, _ := os.ReadFile(file)
		from, to := kernelName(there, file), kernelName(here, file)
		for line := range strings.Lines(string(table)) {
			// Skip sockets without an inode, which are closed or not yet accepted and may appear to belong to root.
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

// kernelName formats the address a in the hexadecimal notation used in file, which is /proc/net/tcp or
// /proc/net/tcp6.
func kernelName(a netip.AddrPort, file string) (text string) {
	ip := net.IP(a.Addr().AsSlice())
	if strings.HasSuffix(file, "6") {
		ip = ip.To16()
	}

	// The kernel prints the address as 32-bit words in native byte order.
	for ; len(ip) > 0; ip = ip[4:] {
		text += fmt.Sprintf("%08X", binary.NativeEndian.Uint32(ip))
	}
	return fmt.Sprintf("%s:%04X", text, a.Port())
}
