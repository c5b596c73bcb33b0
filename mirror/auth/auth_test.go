package auth

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
)

// book is a Verifier with a set of credentials.
type book struct {
	readers map[string]Reader
	err     error // if set, returned in place of any answer
	asked   atomic.Int64
	changes atomic.Uint64
}

func (b *book) Verify(_ context.Context, credential string) (Reader, error) {
	b.asked.Add(1)
	r, ok := b.readers[credential]
	switch {
	case b.err != nil:
		return Reader{}, b.err
	case !ok:
		return Reader{}, fmt.Errorf("credential: %w", fs.ErrNotExist)
	}
	return r, nil
}

func newAccess(readers map[string]Reader) (*Access, *book) {
	b := &book{readers: readers}
	return New(Config{Verifiers: []Verifier{b}, Changes: b.changes.Load}), b
}

// request returns a request of a client with these Authorization headers.
func request(client string, headers ...string) *http.Request {
	r := httptest.NewRequest("GET", "/", nil)
	if len(headers) > 0 {
		r.Header["Authorization"] = headers
	}
	return r.WithContext(fairshare.For(r.Context(), client))
}

func basic(user, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))
}

// outcome returns the status that err stands for.
func outcome(err error) int {
	var wait interface{ RetryIn() time.Duration }
	switch {
	case err == nil:
		return 200
	case errors.Is(err, artifact.ErrLogin) && errors.As(err, &wait):
		return 429
	case errors.Is(err, artifact.ErrLogin):
		return 401
	case errors.Is(err, artifact.ErrPolicy):
		return 403
	case errors.Is(err, artifact.ErrUnavailable):
		return 503
	}
	return 500
}

func TestCredentials(t *testing.T) {
	long := strings.Repeat("x", 10<<10)
	a, _ := newAccess(map[string]Reader{"secret": {Name: "ci", Read: []string{"github.com/acme"}}, "with:colon": {Name: "other", Read: []string{"*"}}})
	for i, tt := range []struct {
		name    string
		headers []string
		want    int
	}{
		{"no header", nil, 401},
		{"Basic", []string{basic("anybody", "secret")}, 200},
		{"no user name", []string{basic("", "secret")}, 200},
		{"a colon in the password", []string{basic("u", "with:colon")}, 200},
		{"the token is the user name", []string{basic("secret", "")}, 401},
		{"the token is the user name twice", []string{basic("secret", "secret")}, 200},
		{"empty password", []string{basic("u", "")}, 401},
		{"no colon", []string{"Basic " + base64.StdEncoding.EncodeToString([]byte("secret"))}, 401},
		{"no base64", []string{"Basic secret"}, 401},
		{"Bearer", []string{"Bearer secret"}, 200},
		{"small letters", []string{"bearer secret"}, 200},
		{"capitals", []string{strings.Replace(basic("u", "secret"), "Basic", "BASIC", 1)}, 200},
		{"spaces", []string{"Bearer   secret "}, 200},
		{"the secret in capitals", []string{"Bearer SECRET"}, 401},
		{"no scheme", []string{"secret"}, 401},
		{"another scheme", []string{"Digest secret"}, 401},
		{"empty", []string{""}, 401},
		{"empty Bearer", []string{"Bearer "}, 401},
		{"two headers, one is right", []string{"Bearer secret", "Bearer wrong"}, 401},
		{"two right headers", []string{"Bearer secret", "Bearer secret"}, 401},
		{"two credentials in one header", []string{"Bearer secret, Bearer secret"}, 401},
		{"10 KB", []string{"Bearer " + long}, 401},
		{"10 KB with the secret in front", []string{basic("u", "secret"+long)}, 401},
	} {
		for _, when := range []string{"first", "again"} {
			err := a.May(request(fmt.Sprint(i), tt.headers...), "github.com/acme/tool")
			if got := outcome(err); got != tt.want {
				t.Errorf("%s, %s: %d (%v), want %d", tt.name, when, got, err, tt.want)
			}
			if err != nil && (strings.Contains(err.Error(), "secret") || len(err.Error()) > 400) {
				t.Errorf("%s: the error shows the credential: %v", tt.name, err)
			}
		}
	}
}

func TestRights(t *testing.T) {
	a, _ := newAccess(map[string]Reader{"s": {Name: "ci", Read: []string{"github.com/Acme", "git.example.com/*/api"}}, "all": {Name: "all", Read: []string{"*"}}, "none": {Name: "none"}})
	for path, want := range map[string]int{
		"github.com/acme": 200, "github.com/acme/tool": 200, "github.com/ACME/tool/v2": 200, "github.com/acmeister/tool": 403, "github.com": 403,
		"github.com/other": 403, "git.example.com/payroll/api/v1": 200, "git.example.com/payroll/web": 403, "git.example.com/payroll": 403, "": 200,
	} {
		if got := outcome(a.May(request("1", "Bearer s"), path)); got != want {
			t.Errorf("May(%q) = %d, want %d", path, got, want)
		}
		if got := outcome(a.May(request("1", "Bearer all"), path)); got != 200 {
			t.Errorf("May(%q) with a right to everything = %d", path, got)
		}
		if got := outcome(a.May(request("1", "Bearer none"), path)); (got == 200) != (path == "") {
			t.Errorf("May(%q) without any right = %d", path, got)
		}
	}
}

// A cached credential is valid until the tokens change, or until the exact second at which it
// expires.
func TestMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newAccess(map[string]Reader{"s": {Name: "ci", Read: []string{"*"}, Expires: time.Now().Add(time.Minute)}})
		check := func(when string, want int, asked int64) {
			t.Helper()
			if got := outcome(a.May(request("1", "Bearer s"), "example.com/m")); got != want || b.asked.Load() != asked {
				t.Errorf("%s: %d after %d questions, want %d after %d", when, got, b.asked.Load(), want, asked)
			}
		}
		check("first", 200, 1)
		check("again", 200, 1)
		b.changes.Add(1)
		check("after a change", 200, 2)
		time.Sleep(time.Minute - 1)
		check("just before it expires", 200, 2)
		time.Sleep(time.Nanosecond)
		check("when it expires", 401, 2)
		b.readers["s"] = Reader{Name: "ci", Read: []string{"*"}}
		b.changes.Add(1)
		check("after a renewal", 200, 3)
		time.Sleep(cacheTime)
		check("after a while", 200, 4)
		delete(b.readers, "s")
		b.changes.Add(1)
		check("after it was revoked", 401, 5)
		check("revoked, again", 401, 6)
	})
}

// A verifier's outage is not a refusal, because the go command would forget its credential after a
// 401.
func TestUnavailable(t *testing.T) {
	a, b := newAccess(map[string]Reader{"s": {Read: []string{"*"}}})
	b.err = fmt.Errorf("issuer: %w", artifact.ErrUnavailable)
	for range 2 * maxGuesses {
		if got := outcome(a.May(request("1", "Bearer s"), "example.com/m")); got != 503 {
			t.Fatalf("May() = %d, want 503", got)
		}
	}
	for _, gone := range []error{context.Canceled, context.DeadlineExceeded} { // the client hung up during the lookup
		b.err = fmt.Errorf("lookup: %w", gone)
		for range 2 * maxGuesses {
			if got := outcome(a.May(request("1", "Bearer s"), "example.com/m")); got != 503 {
				t.Fatalf("May() after %v = %d, want 503", gone, got)
			}
		}
	}
	b.err = errors.New("the token is for another audience")
	if err := a.May(request("1", "Bearer s"), ""); outcome(err) != 401 || !strings.Contains(err.Error(), "another audience") {
		t.Errorf("May() = %v, want the reason of the verifier", err)
	}
}

// A client that guesses is told to wait. A valid token is never delayed, even if it is not cached
// and comes from the same address.
func TestGuessing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newAccess(map[string]Reader{"s": {Read: []string{"*"}}, "late": {Read: []string{"*"}}})
		try := func(client, credential string) int {
			return outcome(a.May(request(client, "Bearer "+credential), "example.com/m"))
		}
		if got := try("guesser", "s"); got != 200 {
			t.Fatalf("the right token: %d", got)
		}
		tried := 0
		for i := range 1000 {
			if got := try("guesser", fmt.Sprint("guess", i)); got == 401 {
				tried++
			} else if got != 429 {
				t.Fatalf("a guess: %d", got)
			}
		}
		if tried != maxGuesses {
			t.Errorf("%d guesses at once were answered, want %d", tried, maxGuesses)
		}
		if got := try("guesser", "s"); got != 200 {
			t.Errorf("the right token after guesses: %d", got)
		}
		b.changes.Add(1)
		if got := try("guesser", "s"); got != 200 {
			t.Errorf("the right token after guesses and a change of the tokens: %d", got)
		}
		if got := try("guesser", "late"); got != 200 {
			t.Errorf("another right token from the same address: %d", got)
		}
		if got := try("other", "wrong"); got != 401 {
			t.Errorf("a wrong token from another address: %d", got)
		}
		time.Sleep(10 * guessInterval)
		tried = 0
		for i := range 1000 {
			if try("guesser", fmt.Sprint("later", i)) == 401 {
				tried++
			}
		}
		if tried != 10 {
			t.Errorf("%d guesses in 10 seconds, want 10", tried)
		}
	})
}

// Guesses from many addresses do not fill the memory.
func TestGuessesAreNotCached(t *testing.T) {
	a, _ := newAccess(nil)
	for i := range 100 {
		_ = a.May(request(fmt.Sprint(i), "Bearer x"), "")
	}
	if n := len(a.cache.entries); n != 0 {
		t.Errorf("%d wrong credentials are remembered as right", n)
	}
}

func TestUses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newAccess(map[string]Reader{"s1": {Token: "1"}, "s2": {Token: "2"}, "s3": {Token: "3", Used: time.Now()}, "jwt": {}})
		use := func() {
			t.Helper()
			for s := range b.readers {
				if err := a.May(request("1", "Bearer "+s), ""); err != nil {
					t.Fatal(err)
				}
			}
		}
		want := func(limit int, err error, want string) {
			t.Helper()
			got := ""
			if _, e := a.RecordUses(limit, func(ids []string) error { got = strings.Join(ids, " "); return err }); !errors.Is(e, err) || got != want {
				t.Errorf("used: %q, %v, want %q", got, e, want)
			}
		}
		use()
		use()
		want(1, nil, "1")
		want(9, artifact.ErrUnavailable, "2")
		want(9, nil, "2")
		use()
		want(9, nil, "")
		time.Sleep(day)
		use()
		want(9, nil, "1 2 3")
	})
}

// Requests, changes of the tokens and the record of their use go on at the same time.
func TestAtTheSameTime(t *testing.T) {
	a, b := newAccess(map[string]Reader{"s": {Token: "1", Read: []string{"*"}}})
	var g sync.WaitGroup
	for range 8 {
		g.Go(func() {
			for i := range 200 {
				if got := outcome(a.May(request("1", "Bearer s"), "example.com/m")); got != 200 {
					t.Errorf("the right token: %d", got)
				}
				_ = a.May(request("2", fmt.Sprint("Bearer ", i)), "example.com/m")
				b.changes.Add(1)
				_, _ = a.RecordUses(9, func([]string) error { return nil })
			}
		})
	}
	g.Wait()
}

// BenchmarkMay measures the extra cost of a request with a token.
func BenchmarkMay(b *testing.B) {
	for _, tokens := range []int{1, 100_000} {
		b.Run(fmt.Sprint(tokens), func(b *testing.B) {
			readers := map[string]Reader{}
			requests := make([]*http.Request, tokens)
			for i := range requests {
				s := fmt.Sprintf("mmt_0123456789abcdef_CJ5TBHQKYPXOLE2ZOG%08d", i)
				readers[s] = Reader{Name: s, Read: []string{"github.com/acme"}}
				requests[i] = request("", basic("u", s))
			}
			a, _ := newAccess(readers)
			for _, r := range requests {
				if err := a.May(r, "github.com/acme/tool"); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				_ = a.May(requests[i%tokens], "github.com/acme/tool")
			}
		})
	}
}
