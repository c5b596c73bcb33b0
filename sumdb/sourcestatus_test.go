package sumdb

import (
	"io/fs"
	"testing"

	"modmirror/mirror/artifact"
)

type namedOnly struct{ Source }

func (namedOnly) String() string { return "a source" }

func TestSourceIsFailingUntilItResponds(t *testing.T) {
	s := newSource(0, namedOnly{})
	for _, err := range []error{nil, artifact.ErrUnavailable, nil, artifact.ErrUnavailable, fs.ErrNotExist} {
		s.observe(t.Context(), classLatest, err)
		if got, want := !s.status().FailingSince.IsZero(), err == artifact.ErrUnavailable; got != want {
			t.Errorf("after the result %v: failing = %v, want %v", err, got, want)
		}
	}
}
