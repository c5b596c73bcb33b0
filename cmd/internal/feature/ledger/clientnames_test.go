package ledger

import (
	"context"
	"io/fs"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/guard/ledger"
)

// oneToken accepts any credential as the token ci, until that is revoked or expires.
type oneToken struct {
	revocations atomic.Uint64
	expires     time.Time
}

func (v *oneToken) Verify(context.Context, string) (auth.Reader, error) {
	if v.revocations.Load() > 0 {
		return auth.Reader{}, fs.ErrNotExist
	}
	return auth.Reader{Name: "token ci", Expires: v.expires}, nil
}

func TestTokenThatHasEndedNamesNoDownload(t *testing.T) {
	const lifetime = 10 * time.Second
	revoke := func(v *oneToken) { v.revocations.Add(1) }
	for name, c := range map[string]struct {
		end     func(*oneToken)
		fetched module.Version
		want    []string
	}{
		"revoked":                           {revoke, public, []string{"198.51.100.2", "token ci"}},
		"expired":                           {func(*oneToken) { time.Sleep(lifetime) }, public, []string{"198.51.100.2", "token ci"}},
		"revoked during a private download": {revoke, secret, []string{"token ci"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				token := &oneToken{expires: time.Now().Add(lifetime)}
				entries, err := private.New(private.Entry{Match: secret.Path, Served: true})
				if err != nil {
					t.Fatal(err)
				}
				s, _ := openWith(t, func(c *RecorderConfig) {
					c.Access = auth.New(auth.Config{Verifiers: []auth.Verifier{token}, Changes: token.revocations.Load})
					c.Entries = entries
				})

				s.Fetched(requestFrom("198.51.100.1", "ci"), c.fetched, time.Now())
				synctest.Wait()
				c.end(token)
				s.Fetched(requestFrom("198.51.100.2", "ci"), c.fetched, time.Now())
				synctest.Wait()

				answer, err := s.ledger.Rows(t.Context(), ledger.Query{}, nil)
				var got []string
				for _, row := range ledger.Merge(answer).Rows {
					got = append(got, row.Client)
				}
				if !slices.Equal(got, c.want) || err != nil {
					t.Errorf("got the clients %q, %v, want %q", got, err, c.want)
				}
			})
		})
	}
}

func TestRefusalOfAPublicModuleRecordsTheAddressOfItsToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := open(t)
		s.Refused(requestFrom("198.51.100.1", "ci"), &artifact.PolicyError{Module: public, Rule: "deny"}, time.Now())
		synctest.Wait()

		wantTrace(t, s, "admin", "ci", "198.51.100.1")
	})
}
