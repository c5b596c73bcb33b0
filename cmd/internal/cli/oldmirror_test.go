package cli

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
)

func TestOldMirrorIsRefusedOnItsClientPort(t *testing.T) {
	commands := [][]string{
		{"audit", "--action", "remove"},
		{"token", "add", "ci", "--publish", "example.com/m"},
		{"list", "--since", "7d"},
		{"policy", "apply", "--keep-waivers", configFileWith(t, "rules: []")},
		{"who", "example.com/**"},
		{"affected", "GO-2024-2687"},
	}
	for _, tt := range []struct {
		version string
		refused bool
	}{
		{"2bacdab", true},
		{"0.12.0+598d0331", true},
		{"0.13.0+66e00743", false},
		{"own-build", false},
	} {
		var asked atomic.Int64
		mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/status" {
				fmt.Fprintf(w, `{"version": %q}`, tt.version)
				return
			}
			asked.Add(1)
			http.Error(w, "the request has arrived", http.StatusTeapot)
		}))
		defer mirror.Close()
		target := []string{"--server", mirror.URL, "--token-file", configFileWith(t, "t")}

		want := "the request has arrived"
		if tt.refused {
			want = "upgrade to 0.13.0 first, or stop all nodes"
			wantOutput(t, append([]string{"status"}, target...), 1, want)
		}
		for _, command := range commands {
			wantOutput(t, append(command, target...), 1, want)
		}
		if n := asked.Load(); tt.refused && n != 0 {
			t.Errorf("%s got %d requests besides those for its status, want 0", tt.version, n)
		}
	}
}
