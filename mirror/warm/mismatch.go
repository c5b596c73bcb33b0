package warm

import (
	"bytes"
	"context"
	"fmt"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/upstream/git/lfs"
)

const maxSearchedZip = 32 << 20 // the bytes that are read of a zip to explain a mismatch

const lfsGuide = "docs/private-modules.md#git-lfs"

// ExplainMismatch describes the differences between a stored version and the caller's go.sum files.
// If the zip has traces of Git LFS, it adds that cause and its remedy.
func ExplainMismatch(ctx context.Context, s Source, mv module.Version, differences []string) string {
	text := strings.Join(differences, "; ")

	req := requestFor(mv, artifact.Zip)
	req.CachedOnly = true
	zip, err := s.get(ctx, req, maxSearchedZip)
	if err != nil {
		return text
	}
	if len(zip) == maxSearchedZip {
		return text + "; if its repository uses Git LFS, see " + lfsGuide
	}

	use, err := lfs.Find(bytes.NewReader(zip), int64(len(zip)))
	switch {
	case err != nil:
		return text
	case use.Pointer != "":
		return fmt.Sprintf("%s; the mirror has a Git LFS pointer for %.100s, and a stored version never changes: "+
			"tag a new version while the entry has no `lfs: pointers`, write it into go.mod and run go mod tidy; see %s",
			text, use.Pointer, lfsGuide)
	case use.Attributes != "":
		return text + "; the mirror has the content of its Git LFS files, so a go.sum written without git-lfs " +
			"does not match: delete the version's lines there and run go mod tidy; see " + lfsGuide
	}
	return text
}
