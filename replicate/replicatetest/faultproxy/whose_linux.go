package faultproxy

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
)

// Whose returns the pid, among those given, of the process that opened the local IPv4 connection c,
// or 0. It finds the socket's inode in /proc and looks for it among each process's open files, so
// the processes must belong to the current user.
func Whose(c net.Conn, pids []int) (int, error) {
	socket, err := socketOf(c.RemoteAddr().(*net.TCPAddr), c.LocalAddr().(*net.TCPAddr))
	if err != nil || socket == "" {
		return 0, err
	}

	for _, pid := range pids {
		dir := fmt.Sprintf("/proc/%d/fd", pid)
		files, err := os.ReadDir(dir)
		if err != nil {
			continue // the process has exited
		}
		for _, f := range files {
			if to, err := os.Readlink(filepath.Join(dir, f.Name())); err == nil && to == socket {
				return pid, nil
			}
		}
	}
	return 0, nil
}

// socketOf returns the name, such as "socket:[123]", of the socket with the given addresses.
func socketOf(local, remote *net.TCPAddr) (string, error) {
	b, err := os.ReadFile("/proc/net/tcp")
	if err != nil {
		return "", err
	}

	for line := range bytes.Lines(b) {
		// The columns are: sl local remote state queues timer retransmits uid timeout inode.
		f := strings.Fields(string(line))
		if len(f) < 10 {
			continue
		}
		if inode := f[9]; f[1] == procAddress(local) && f[2] == procAddress(remote) && inode != "0" {
			return "socket:[" + inode + "]", nil
		}
	}
	return "", nil
}

// procAddress formats an address as /proc/net/tcp does on a little-endian machine.
func procAddress(a *net.TCPAddr) string {
	ip := a.IP.To4()
	return fmt.Sprintf("%02X%02X%02X%02X:%04X", ip[3], ip[2], ip[1], ip[0], a.Port)
}
