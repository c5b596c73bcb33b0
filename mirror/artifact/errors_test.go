package artifact

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"testing"
)

func TestSearchFailed(t *testing.T) {
	for text, want := range map[string]bool{
		"404 Not Found: not found: fetch timed out":                           true,
		"404 Not Found: git fetch: context deadline exceeded":                 true,
		"404 Not Found: not found: bad upstream":                              true,
		"404 Not Found: Get \"https://git.example\": dial tcp: i/o timeout":   true,
		"404 Not Found: net/http: TLS handshake timeout":                      true,
		"404 Not Found: request canceled (Client.Timeout exceeded":            true,
		"404 Not Found: 504 Gateway Time-out":                                 true,
		"404 Not Found: lookup git.example: Temporary failure":                true,
		"404 Not Found: reading https://x.example/?go-get=1: 502 Bad Gateway": true,
		"404 Not Found: Failed to connect to git.example: Connection refused": true,
		"404 Not Found: dial tcp: lookup gone.example: no such host":          false,
		"404 Not Found: fatal: could not read Username for 'https://x.test'":  false,
		"404 Not Found: not found: module example.com/temporary/bad-upstream": false,
		"404 Not Found: not found: module github.com/x/timed-out: no such":    false,
		"404 Not Found: not found: module github.com/x/timeout: no such repo": false,
	} {
		if got := SearchFailed(fmt.Errorf("m@v1.0.0: %s: %w", text, fs.ErrNotExist)); got != want {
			t.Errorf("SearchFailed(%q) = %v, want %v", text, got, want)
		}
	}
	if SearchFailed(errors.New("timed out")) {
		t.Error("a time-out that is no absence counts as one")
	}
}

// ErrNoQuorum matches ErrUnavailable.
func TestNoQuorumIsUnavailable(t *testing.T) {
	if !errors.Is(ErrNoQuorum, ErrUnavailable) || errors.Is(ErrUnavailable, ErrNoQuorum) {
		t.Error("ErrNoQuorum is not a kind of ErrUnavailable")
	}
}

func TestAbsentAndRefused(t *testing.T) {
	absent := fmt.Errorf("x: %w", fs.ErrNotExist)
	for _, tt := range []struct {
		name                     string
		err                      error
		absent, refused, unknown bool
	}{
		{"no error", nil, false, false, false},
		{"absent", absent, true, false, false},
		{"absent, and a failed check", errors.Join(absent, ErrVerification), false, true, false},
		{"absent, and an outage", errors.Join(absent, ErrUnavailable), false, false, false},
		{"absent, and a timeout", errors.Join(absent, context.DeadlineExceeded), false, false, false},
		{"conflict", ErrConflict, false, true, false},
		{"malformed", ErrMalformed, false, true, false},
		{"policy", ErrPolicy, false, false, false},
		{"a bug", errors.New("index out of range"), false, false, true},
	} {
		if a, r, u := IsAbsent(tt.err), IsBadData(tt.err), IsUnknown(tt.err); a != tt.absent || r != tt.refused || u != tt.unknown {
			t.Errorf("%s: absent %v, refused %v, unknown %v", tt.name, a, r, u)
		}
		if not := NotAbsent(tt.err); IsAbsent(not) || tt.absent != errors.Is(not, ErrUnavailable) && !errors.Is(tt.err, ErrUnavailable) {
			t.Errorf("%s: NotAbsent = %v", tt.name, not)
		}
	}
}
