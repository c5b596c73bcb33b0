package guard

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"testing"

	"modmirror/mirror/auth"
	"modmirror/mirror/auth/private"
)

// readsItself is a verifier for which a credential is its own read pattern.
type readsItself struct{}

func (readsItself) Verify(_ context.Context, credential string) (auth.Reader, error) {
	return auth.Reader{Name: "reader", Read: []string{credential}}, nil
}

func TestAsAbsent(t *testing.T) {
	t.Parallel()
	list, err := private.New(
		private.Entry{Match: "a.example", Served: true},
		private.Entry{Match: "refused.example"},
		private.Entry{Match: "refused.example/shop", Served: true})
	if err != nil {
		t.Fatal(err)
	}
	g := &Guard{config: Config{Private: list, Access: auth.New(auth.Config{Verifiers: []auth.Verifier{readsItself{}}})}}
	for _, c := range []struct {
		right, path string
		absent      bool
	}{
		{"a.example/shop/api", "a.example/shop", true},
		{"a.example/shop/api", "a.example/Shop.git", true},
		{"a.example/shop/api", "a.example/shop/web", false},
		{"a.example/shop/api", "a.example/hr", false},
		{"b.example/shop", "a.example", false},
		{"", "refused.example", false},
		{"refused.example/shop", "refused.example", true},
		{"refused.example/shop", "refused.example/hr", false},
		{"a.example", "refused.example", false},
	} {
		r := (&http.Request{Header: http.Header{"Authorization": {"Bearer " + c.right}}}).WithContext(t.Context())
		_, refusal := g.MayRead(r, c.path)
		if err := g.AsAbsent(r, c.path, refusal); err == nil || errors.Is(err, fs.ErrNotExist) != c.absent {
			t.Errorf("%s with the right %q: %v, want absent: %v", c.path, c.right, err, c.absent)
		}
	}
}
