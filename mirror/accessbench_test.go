package mirror_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"modmirror/mirror/auth"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store"
)

// anyToken is an [auth.Verifier] that accepts every credential.
type anyToken struct{}

func (anyToken) Verify(context.Context, string) (auth.Reader, error) {
	return auth.Reader{Name: "ci", Read: []string{"example.com"}}, nil
}

// BenchmarkLogin measures a request over a connection, for a public module and for a private one
// with 1 or 100,000 tokens.
func BenchmarkLogin(b *testing.B) {
	for _, tokens := range []int{0, 1, 100_000} {
		b.Run(fmt.Sprint(tokens), func(b *testing.B) {
			up := mirrortest.New()
			defer up.Close()
			m := up.Add(rig.Hello)
			zip, mod := up.Sums(m)
			sums := &fetchtest.Checksums{}
			sums.Set(m, zip, mod)
			s, err := store.Open(b.TempDir())
			if err != nil {
				b.Fatal(err)
			}
			defer s.Close()
			match := "example.com/hello"
			if tokens == 0 {
				match = "example.com/secret"
			}
			list, err := private.New(private.Entry{Match: match, Served: true})
			if err != nil {
				b.Fatal(err)
			}
			mir, err := rig.Assemble(rig.Setup{Config: fetchtest.Config{Index: fetchtest.NewMemIndex(), Upstream: &fetchtest.Proxies{URLs: []string{up.URL()}}, Checksums: sums, Store: s, Private: list,
				Access: auth.New(auth.Config{Verifiers: []auth.Verifier{anyToken{}}})}})
			if err != nil {
				b.Fatal(err)
			}
			srv := httptest.NewServer(mir)
			defer srv.Close()
			r := httptest.NewRequest("GET", rig.HelloPath+"v1.0.0.mod", nil)
			for i := range tokens { // all are in memory
				r.SetBasicAuth("u", fmt.Sprint(strings.Repeat("x", 40), i))
				mir.ServeHTTP(&discard{make(http.Header, 8)}, r)
			}
			for i := 0; b.Loop(); i++ {
				req, err := http.NewRequestWithContext(b.Context(), "GET", srv.URL+rig.HelloPath+"v1.0.0.mod", nil)
				if err != nil {
					b.Fatal(err)
				}
				if tokens > 0 {
					req.SetBasicAuth("u", fmt.Sprint(strings.Repeat("x", 40), i*7919%tokens))
				}
				resp, err := http.DefaultTransport.RoundTrip(req)
				if err != nil || resp.StatusCode != 200 {
					b.Fatal(resp, err)
				}
				_, _ = io.Copy(io.Discard, resp.Body)
				resp.Body.Close()
			}
		})
	}
}
