//go:build linux || darwin

package membership

import (
	"bytes"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/replicate/peer"
)

// ownedBy is a file of another user.
type ownedBy struct {
	fs.FileInfo
	uid uint32
}

func (o ownedBy) Sys() any { return &syscall.Stat_t{Uid: o.uid} }

// A world-readable cluster token causes a warning. Another user's file does not, because the node
// may need that permission.
func TestSecretThatOthersCanRead(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte(peer.NewToken().String()), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, mode := range []os.FileMode{0o600, 0o640, 0o644} {
		if err := os.Chmod(file, mode); err != nil {
			t.Fatal(err)
		}
		var b bytes.Buffer
		log, err := config.LoggerAt(&b, "text", slog.LevelInfo)
		if err != nil {
			t.Fatal(err)
		}
		m := &Membership{config: Config{Settings: config.Node{Cluster: config.Cluster{TokenFile: file}}, Log: log}}
		if _, err := m.credentials("x"); err != nil {
			t.Fatal(err)
		}
		if warned := strings.Contains(b.String(), "every user of this machine can read"); warned != (mode == 0o644) {
			t.Errorf("mode %o: the log is %q", mode, b.String())
		}
	}
	info, err := os.Stat(file)
	if err != nil {
		t.Fatal(err)
	}
	if !runfile.IsOwn(info) || runfile.IsOwn(ownedBy{info, uint32(os.Geteuid()) + 1}) {
		t.Errorf("running.IsOwn(own file) = %v, running.IsOwn(another's) = %v", runfile.IsOwn(info), runfile.IsOwn(ownedBy{info, uint32(os.Geteuid()) + 1}))
	}
}
