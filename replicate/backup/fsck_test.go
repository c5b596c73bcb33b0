package backup

import (
	"bytes"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
)

// A blob must match each version that shares it, but its loss is only one problem.
func TestCheckOfSharedBlob(t *testing.T) {
	blobs, err := store.Open(t.TempDir())
	must(t, err)
	defer blobs.Close()

	mod := bytes.Repeat([]byte("\n"), artifact.MaxInline+1)
	right := artifact.Manifest{Mod: artifact.RefOf(mod), ModSum: artifact.ModSum(mod)}
	draft, err := newDraft(blobs, right.Mod, bytes.NewReader(mod), artifact.ErrDamaged)
	must(t, err)
	must(t, draft.Place())

	otherSize, otherSum, missing := right, right, right
	otherSize.Mod.Size++
	otherSum.ModSum = artifact.ModSum(nil)
	missing.Mod.Digest[0]++

	for _, c := range []struct {
		name          string
		first, second artifact.Manifest
		problems      int
	}{
		{"both match", right, right, 0},
		{"the second has another size", right, otherSize, 1},
		{"the second has another sum", right, otherSum, 1},
		{"the blob is missing", missing, missing, 1},
	} {
		fsck := &checker{store: blobs, blobs: map[artifact.Digest]blobState{}}
		fsck.checkBlobs(t.Context(), []artifact.Manifest{c.first, c.second})

		restore := &checker{store: blobs}
		restore.checkCopied(t.Context(), listedBlob{uses: append(blobsOf(c.first), blobsOf(c.second)...)})

		for command, got := range map[string]FsckReport{"fsck": fsck.report, "restore": restore.report} {
			if got.Blobs != 1 || len(got.Problems) != c.problems {
				t.Errorf("%s: %s reports %+v, want 1 blob and %d problems", c.name, command, got, c.problems)
			}
		}
	}
}
