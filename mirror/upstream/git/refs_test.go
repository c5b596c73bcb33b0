package git

import (
	"testing"

	"modmirror/mirror/artifact"
)

// Release tools make annotated tags. The host lists such a tag with the hash of a tag object, and
// then with that of its commit.
func TestAnnotatedTagStandsForItsCommit(t *testing.T) {
	t.Parallel()
	const path = "github.com/acme/app"
	r := newRig(t)
	commit := r.commit("acme/app", "go.mod: module "+path)
	r.git("acme/app", "tag", "--annotate", "--message", "a release", "v1.0.0")
	s := r.source()

	for _, query := range []string{"v1.0.0", commit[:12]} {
		body, err := s.Query(t.Context(), path, query)
		if err != nil {
			t.Fatalf("Query(%s): %v", query, err)
		}

		info, err := artifact.ParseInfo(body)
		if err != nil || info.Version != "v1.0.0" || info.Commit() != commit[:12] {
			t.Errorf("Query(%s) = %s, %v; want v1.0.0 at the commit %s", query, body, err, commit)
		}
	}
}
