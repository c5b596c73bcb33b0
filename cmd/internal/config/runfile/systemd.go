package runfile

import (
	"net"
	"os"
	"strings"
	"time"
)

// NotifyStarted tells systemd that the node has started, and sets the line that "systemctl status"
// shows; see sd_notify(3). It does nothing unless the unit has Type=notify, and may be called again
// with a new status.
//
// A node that waits for other nodes must count as started, or "systemctl start" would block on the
// first node of a new cluster. Errors are left to systemd, which reports a start without this
// message as timed out.
func NotifyStarted(status string) {
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return
	}
	conn, err := net.Dial("unixgram", socket)
	if err != nil {
		return
	}
	defer conn.Close()
	_ = conn.SetWriteDeadline(time.Now().Add(time.Minute))
	_, _ = conn.Write([]byte("READY=1\nSTATUS=" + strings.ReplaceAll(status, "\n", " ")))
}
