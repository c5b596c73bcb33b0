package cli

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"modmirror/cmd/internal/config"
)

// terminalWith returns a terminal at which the user has typed text.
func terminalWith(t *testing.T, text string) *os.File {
	t.Helper()
	check := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	check(err)
	t.Cleanup(func() { keyboard.Close() })
	check(unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0))
	n, err := unix.IoctlGetInt(int(keyboard.Fd()), unix.TIOCGPTN)
	check(err)
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|unix.O_NOCTTY, 0)
	check(err)
	t.Cleanup(func() { terminal.Close() })
	_, err = keyboard.WriteString(text)
	check(err)
	return terminal
}

func TestRemoveAsksAtATerminal(t *testing.T) {
	t.Parallel()
	var sent atomic.Bool
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		sent.Store(true)
		_, _ = io.WriteString(w, "{}")
	}))
	defer mirror.Close()
	for name, tt := range map[string]struct {
		in         io.Reader
		flag       string
		asks, sent bool
	}{
		"declined":    {terminalWith(t, "y\n"), "--json", true, false},
		"confirmed":   {terminalWith(t, "remove\n"), "--json", true, true},
		"with --yes":  {terminalWith(t, "no\n"), "--yes", false, true},
		"an undo":     {terminalWith(t, "no\n"), "--undo", false, true},
		"in a script": {strings.NewReader(""), "--json", false, true},
	} {
		var stderr strings.Builder
		root := Root(config.Build{})
		root.SetIn(tt.in)
		root.SetOut(io.Discard)
		root.SetErr(&stderr)
		root.SetArgs([]string{"remove", "example.com/m@v1.0.0", "--reason", "x", "--server", mirror.URL, tt.flag})
		err := root.ExecuteContext(t.Context())
		asked := strings.Contains(stderr.String(), "of the mirror at "+mirror.URL)
		if sent.Swap(false) != tt.sent || (err == nil) != tt.sent || asked != tt.asks {
			t.Errorf("%s: %v, %s", name, err, &stderr)
		}
	}
}
