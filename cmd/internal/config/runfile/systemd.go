package runfile

import (
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// NotifyStarted tells systemd that the node has started, and sets the line that "systemctl status"
// shows; see sd_notify(3). It does nothing unless the unit has Type=notify, and may be called again
// with a new status.
//
// A node should call it even while waiting for other nodes, or "systemctl start" would block on the
// first node of a new cluster. Errors are ignored: if the message is lost, systemd reports that the
// start timed out.
func NotifyStarted(status string) {
	_ = notify("READY=1\nSTATUS="+strings.ReplaceAll(status, "\n", " "), nil)
}

// NotReady begins the status of a node that does not serve yet. Systemd carries only text.
const NotReady = "not ready: "

// SystemTokenFile is the path of the cluster token under systemd. The node does not open this file
// itself: systemd passes it a copy in /run/credentials.
const SystemTokenFile = "/etc/modmirror/cluster-token"

// visibleToken returns the path from which this process should read the cluster token. The node
// uses a copy made by systemd, which is hidden from ExecReload and from other sandboxed units. If
// this process cannot see the copy, visibleToken returns the path of the original.
func visibleToken(file string) string {
	if file != "/run/credentials/modmirror.service/cluster-token" {
		return file
	}

	if _, err := os.Stat(file); err != nil {
		return SystemTokenFile
	}
	return file
}

// socketName is the name under which the client port's listening socket is kept in systemd's file
// descriptor store.
const socketName = "client-port"

// StoreSocket asks systemd to keep ln open until the service is stopped, and to pass it to the next
// process. That needs FileDescriptorStoreMax in the unit. StoreSocket may be called again, and
// reports whether the message was sent.
func StoreSocket(ln *net.TCPListener) bool {
	// Avoid ln.File().Fd(), which would put the socket into blocking mode.
	raw, err := ln.SyscallConn()
	if err != nil {
		return false
	}

	sent := false
	_ = raw.Control(func(fd uintptr) { sent = notify("FDSTORE=1\nFDNAME="+socketName, rights(fd)) })
	return sent
}

// RemoveSocket tells systemd to drop the socket saved by [StoreSocket], even if an earlier process
// saved it. It does not wait for systemd.
func RemoveSocket() { _ = notify("FDSTOREREMOVE=1\nFDNAME="+socketName, nil) }

// TakeSocket returns the socket that an earlier process has stored, or nil; see sd_listen_fds(3).
// All calls after the first return nil.
func TakeSocket() *net.TCPListener {
	const firstFD = 3
	if os.Getenv("LISTEN_PID") != strconv.Itoa(os.Getpid()) {
		return nil
	}
	_ = os.Unsetenv("LISTEN_PID")

	i := slices.Index(strings.Split(os.Getenv("LISTEN_FDNAMES"), ":"), socketName)
	if i < 0 {
		return nil
	}
	f := os.NewFile(uintptr(firstFD+i), socketName)
	// FileListener duplicates the descriptor. Close the original, or child processes such as git
	// would inherit it.
	defer f.Close()

	// If this fails, we return nil and the node opens a new socket instead.
	ln, _ := net.FileListener(f)
	tcp, _ := ln.(*net.TCPListener)
	return tcp
}

// notify sends a message, with optional socket control data, to systemd. It reports whether the
// message was sent.
func notify(message string, control []byte) bool {
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return false
	}

	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		return false
	}
	defer conn.Close()

	_ = conn.SetWriteDeadline(time.Now().Add(time.Minute))
	return send(conn, message, control) == nil
}
