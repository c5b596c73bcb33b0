package apiport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/guard"
)

// admins accepts every credential as that of an admin.
type admins struct{}

func (admins) Verify(context.Context, string) (auth.Reader, error) {
	return auth.Reader{Name: "token admin", Admin: true}, nil
}

func TestAdminGetsOneSentenceAndTheLogGetsTheChain(t *testing.T) {
	chain := fmt.Errorf("the leadership moved: %w", artifact.ErrNoQuorum)
	var log strings.Builder
	p := Handler{
		Access: auth.New(auth.Config{Verifiers: []auth.Verifier{admins{}}}),
		Log:    slog.New(slog.NewTextHandler(&log, nil)),
		Bindings: []api.Binding{
			api.ListRemovals.Bind(func(api.Request, api.None) ([]api.Removal, error) { return nil, chain }),
		},
	}
	r := httptest.NewRequest("GET", "https://mirror.example"+api.ListRemovals.Path, nil)
	r.Header.Set("Authorization", "Bearer admin")

	_, err := p.answer(r)
	if want := artifact.Explain(chain); !errors.Is(err, chain) || err.Error() != want.Error() {
		t.Errorf("got the error %q, want %q", err, want)
	}
	if !errors.As(err, new(*guard.AccessError)) {
		t.Errorf("got a %T, to which the mirror adds the advice to try again; want its own advice only", err)
	}
	if !strings.Contains(log.String(), chain.Error()) {
		t.Errorf("got the log %q, want %q in it", log.String(), chain)
	}
}
