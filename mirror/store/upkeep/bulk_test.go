package upkeep

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"modmirror/mirror/artifact"
)

func TestBatchesShareDirectories(t *testing.T) {
	const blobs = 5 * bulkAhead
	var p puller
	for seq := range int64(blobs) {
		p.queue.add(&missing{seq: seq, kind: artifact.Zip, ref: artifact.RefOf(fmt.Append(nil, seq))})
	}

	fsyncs := 0
	for p.queue.count > 0 {
		batch := p.gather(time.Now())
		if len(batch) != bulkBlobs || !slices.Contains(batch, p.queue.first()) {
			t.Fatalf("a batch has %d blobs, want %d with the oldest", len(batch), bulkBlobs)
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
