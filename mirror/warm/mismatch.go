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

// ExplainMismatch describes the differences between a stored version and the caller's go.sum files.
// If the zip has a Git LFS pointer, it adds that cause and its remedy.
func ExplainMismatch(ctx context.Context, s Source, mv module.Version, differences []string) string {
	text := strings.Join(differences, "; ")

	req := requestFor(mv, artifact.Zip)
	req.CachedOnly = true
	zip, err := s.get(ctx, req, maxSearchedZip)
	if err != nil {
		return text
	}
	if len(zip) == maxSearchedZip {
		return text + "; if its repository uses Git LFS, see docs/migrate.md#git-lfs"
	}

	use, err := lfs.Find(bytes.NewReader(zip), int64(len(zip)))
	if err != nil || use.Pointer == "" {
		return text
	}
	return fmt.Sprintf("%s; the mirror has a Git LFS pointer for %.100s, and a stored version never changes: "+
		"commit such files without LFS, tag a new version, write it into go.mod and run go mod tidy; "+
		"see docs/migrate.md#git-lfs",
		text, use.Pointer)
}
