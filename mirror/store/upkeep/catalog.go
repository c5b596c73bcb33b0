package upkeep

import (
	"context"
	"iter"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Changes is the part of the catalog that a [Scrubber] needs.
type Changes interface {
	// Changes yields all changes in order, starting at the given sequence number.
	Changes(ctx context.Context, from int64) iter.Seq2[artifact.Change, error]
}

// Catalog is the part of the catalog that a [Syncer] needs.
type Catalog interface {
	Changes
	// SeqOf returns the sequence number of the catalog change that holds the manifest of mv, or an
	// error that matches [io/fs.ErrNotExist].
	SeqOf(ctx context.Context, mv module.Version) (int64, error)
	// Wake returns a channel that becomes ready when the catalog next applies an entry.
	Wake() <-chan struct{}
}

// Names is the part of the catalog that a [Collector] needs to find out which blobs are referenced.
type Names interface {
	Changes
	// Next returns the sequence number that the next change will get.
	Next(ctx context.Context) (int64, error)
	// Manifests yields all manifests. It may omit those that are added meanwhile.
	Manifests(ctx context.Context) iter.Seq2[artifact.Manifest, error]
	// Settle waits until this catalog contains every entry that was committed before the call, or
	// that was in any node's log and could still be committed. It fails if this node is behind or
	// has no contact with a leader. It also fails if the catalog is damaged or has diverged, or if
	// the cluster rejects this node.
	Settle(ctx context.Context) error
}

// blobsOf yields the artifacts of a manifest that are stored as blobs rather than in the catalog.
func blobsOf(man artifact.Manifest) iter.Seq2[artifact.Kind, artifact.Ref] {
	return func(yield func(artifact.Kind, artifact.Ref) bool) {
		for _, k := range []artifact.Kind{artifact.Mod, artifact.Zip} {
			if ref := man.Ref(k); !ref.IsZero() && k.IsBlob(ref.Size) && !yield(k, ref) {
				return
			}
		}
	}
}
