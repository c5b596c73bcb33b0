package resolve

import (
	"context"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// WithdrawalIndex is the part of a catalog that shows which tags are deleted.
type WithdrawalIndex interface {
	Listing(ctx context.Context, path string) (artifact.Listing, error)
	Response(ctx context.Context, id artifact.ResponseID) (artifact.Response, error)
}

// DeletedTag returns the responses that withdraw mv, if the mirror has fetched it from git and then
// found its tag deleted. A follower has none, because its source still serves the version. Another
// catalog that stores the responses omits mv from its lists too.
func DeletedTag(ctx context.Context, index WithdrawalIndex, mv module.Version) ([]artifact.Response, error) {
	fetched, err := index.Response(ctx, question{op: artifact.OpArtifact, module: mv, private: true}.id())
	if err != nil {
		return nil, err
	}
	if fetched.At.IsZero() || fetched.IsNotFound() {
		return nil, nil
	}

	withdrawn, pages, err := readWithdrawn(ctx, index, mv.Path)
	if err != nil {
		return nil, err
	}

	l, _ := index.Listing(ctx, mv.Path) // there may be none
	if !isAmong(mv.Version, withdrawn) || isAmong(mv.Version, l.Versions) {
		return nil, nil
	}
	return pages, nil
}

// readWithdrawn returns the sorted withdrawn versions of a module, and the responses that hold them.
// After an error, it returns those that it has read.
func readWithdrawn(ctx context.Context, index WithdrawalIndex, path string) ([]string, []artifact.Response, error) {
	var pages []artifact.Response
	var list []byte
	for {
		page, err := index.Response(ctx, withdrawnID(path, len(pages)))
		if len(page.Body) == 0 {
			if !page.At.IsZero() { // the empty page ends the list
				pages = append(pages, page)
			}
			return artifact.ParseList(list, path), pages, err
		}
		pages = append(pages, page)
		list = append(list, page.Body...)
	}
}
