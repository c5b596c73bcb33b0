package continuous

import (
	"testing"
	"time"

	"modmirror/mirror/store/bucket/buckettest"
)

// A change from s3:// to gs:// can leave a forwarding note in the bucket that it points to.
func TestNoteThatNamesItsOwnBucketIsNoMove(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		s := newSite(t, b)
		s.publish("a")
		pass(time.Minute)
		last, _, err := lastNumber(t.Context(), b)
		must(t, err)

		for address, wantMove := range map[string]bool{b.String(): false, "gs://other": true} {
			must(t, writeNote(t.Context(), b, movedName(last), address))
			w := &Writer{config: Config{Cluster: s.cluster(), Bucket: b}}
			if _, err := w.findTip(t.Context()); (err != nil) != wantMove {
				t.Errorf("with a note for %s: got %v, want a move: %v", address, err, wantMove)
			}
		}
	})
}
