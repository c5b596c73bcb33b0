package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync/atomic"
	"testing"

	"modmirror/cmd/internal/client/login"
)

func TestFailedLoginRevokesUnsavedToken(t *testing.T) {
	home := t.TempDir()
	for _, name := range []string{"HOME", "XDG_CONFIG_HOME", "AppData"} {
		t.Setenv(name, home)
	}
	t.Setenv("GOENV", filepath.Join(home, "env"))
	t.Setenv("GO_TELEMETRY_CHILD", "2") // keeps the go command from writing to home in the background

	var revoked atomic.Bool
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v1/device":
			io.WriteString(w, `{"expiresIn":60}`)
		case "/v1/device/poll":
			io.WriteString(w, `{"state":"approved","token":"new"}`)
		case "/v1/me/tokens/revoke":
			revoked.Store(r.Header.Get("Authorization") == "Bearer new")
			io.WriteString(w, `{}`)
		default:
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer mirror.Close()

	fail := func(wantRevoked bool) {
		t.Helper()
		revoked.Store(false)
		state := new(login.State)
		request, err := state.NewRequest(mirror.URL)
		if err != nil {
			t.Fatal(err)
		}

		_, err = logIn(t.Context(), state, request, loginChoice{}, login.SignIn{Out: io.Discard})
		if login.Status(err) != http.StatusServiceUnavailable || revoked.Load() != wantRevoked {
			t.Errorf("logIn: %v, revoked: %v; want 503, revoked: %v", err, revoked.Load(), wantRevoked)
		}
	}
	fail(true)

	state := login.State{Logins: []login.Login{{URL: mirror.URL, Token: "new"}}}
	if err := state.Save(); err != nil {
		t.Fatal(err)
	}
	fail(false)
}
