package buckettest

import (
	"errors"
	"io/fs"
	"strings"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/store/bucket"
)

// ConformKinds tests the kinds of error that [Conform] cannot cause on a healthy server. The open
// function must return a store whose object "a" fails with the service's response for that kind, or
// nil if the service has none.
func ConformKinds(t *testing.T, open func(t *testing.T, kind error) bucket.Store) {
	kinds := []error{bucket.ErrNoBucket, bucket.ErrArchived, bucket.ErrBusy, fs.ErrPermission}
	for _, kind := range kinds {
		t.Run(kind.Error(), func(t *testing.T) {
			t.Parallel()
			store := open(t, kind)
			if store == nil {
				return
			}

			_, _, getErr := store.Get(t.Context(), "a")
			_, statErr := store.Stat(t.Context(), "a")
			for _, err := range []error{getErr, statErr} {
				for _, other := range append(kinds, fs.ErrNotExist, bucket.ErrExists, artifact.ErrUnavailable) {
					if want := other == kind || other == artifact.ErrUnavailable; errors.Is(err, other) != want {
						t.Errorf("%v matches %q: %v, want %v", err, other, !want, want)
					}
				}
				if want := kind == bucket.ErrBusy; (retry.Of(err) != nil) != want {
					t.Errorf("%v is transient: %v, want %v", err, !want, want)
				}
			}

			var listed error
			for o, err := range store.List(t.Context(), "a", "") {
				listed = err
				if o.Archived {
					listed = bucket.ErrArchived
				}
			}
			if !errors.Is(listed, kind) {
				t.Errorf("the listing reports %v, want %q", listed, kind)
			}
			if kind == bucket.ErrArchived {
				overwriteArchived(t, store)
			}
		})
	}
}

// overwriteArchived checks that a Put either makes the object readable, or says that it stays archived.
func overwriteArchived(t *testing.T, store bucket.Store) {
	putErr := store.Put(t.Context(), "a", strings.NewReader("new"), 3)
	data, readErr := bucket.Read(t.Context(), store, "a", 10)

	isReplaced := putErr == nil && string(data) == "new"
	isKept := errors.Is(putErr, bucket.ErrArchived) && retry.Of(putErr) == nil && errors.Is(readErr, bucket.ErrArchived)
	if !isReplaced && !isKept {
		t.Errorf("Put = %v, then Read = %q, %v; want the new bytes, or ErrArchived from both", putErr, data, readErr)
	}
}
