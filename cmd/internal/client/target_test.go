package client

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client/login"
	"modmirror/cmd/internal/config"
)

// A command uses its flags, else the node on this machine, else the login. The token of a login
// goes only to its own mirror.
func TestTargetOrder(t *testing.T) {
	emptyMachine(t)
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	mirror := func(name string) string {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.WriteString(w, name+":"+strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
		}))
		t.Cleanup(s.Close)
		return s.URL
	}
	want := func(want string, args ...string) {
		t.Helper()
		cmd := &cobra.Command{}
		target := TargetFlags(cmd)
		if err := cmd.ParseFlags(args); err != nil {
			t.Fatal(err)
		}
		if err := config.Load(cmd.Flags(), nil); err != nil {
			t.Fatal(err)
		}
		for range 2 { // the first request must not change the choice
			got, err := target.Call(t.Context(), http.MethodGet, api.NodePrefix+"/status", nil)
			if string(got) != want && (err == nil || !strings.Contains(err.Error(), want)) {
				t.Errorf("with %q: %q, %v; want %q", args, got, err, want)
			}
		}
	}
	want("run modmirror login")

	first, last, other := mirror("first"), mirror("last"), mirror("other")
	state := login.State{Logins: []login.Login{{URL: first, Token: "a"}, {URL: last, Token: "b"}}}
	if err := state.Save(); err != nil {
		t.Fatal(err)
	}
	want("last:b")
	want("first:a", "--server", first)
	want("other:", "--server", other)
	want("last:c", "--token-file", writeFile(t, "c"))
	want("no running mirror has its data in", "--data-dir", t.TempDir())

	n := startNode(t, "c")
	want("internal")
	want("last:b", "--server", last)
	t.Setenv("MODMIRROR_SERVER", first)
	want("first:a")
	want("internal", "--peer", n.Peer)
	want("internal", "--data-dir", n.DataDir)
}
