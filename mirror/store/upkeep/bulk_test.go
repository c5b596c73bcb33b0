package upkeep

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"modmirror/mirror/artifact"
)

func TestBatchesShareDirectories(t *testing.T) {
	const blobs = 5 * bulkLookahead
	var p puller
	for seq := range int64(blobs) {
		p.queue.add(&missingBlob{seq: seq, kind: artifact.Zip, ref: artifact.RefOf(fmt.Append(nil, seq))})
	}

	fsyncs := 0
	for p.queue.count > 0 {
		batch := p.nextBatch(time.Now())
		if len(batch) != maxBatchBlobs || !slices.Contains(batch, p.queue.first()) {
			t.Fatalf("a batch has %d blobs, want %d with the oldest", len(batch), maxBatchBlobs)
		}

		shards := map[byte]bool{}
		for _, b := range batch {
			shards[b.ref.Digest[0]] = true
			p.queue.done(b)
		}
		fsyncs += len(shards)
	}

	if fsyncs > blobs/10 {
		t.Errorf("%d blobs need %d fsyncs of directories, want at most a tenth", blobs, fsyncs)
	}
}
