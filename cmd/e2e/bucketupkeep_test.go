//go:build long

package e2e

import (
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
)

func TestScrubAndRemoveInBucket(t *testing.T) {
	t.Parallel()
	s, b := newMoveSite(t), &buckettest.Memory{Versioned: true}
	mv := s.Add("example.com/m@v1.0.0\n-- go.mod --\nmodule example.com/m\n")
	zip := s.Upstream.Artifact(mv, artifact.Zip)
	object := bucket.BlobName(artifact.RefOf(zip).Digest)
	p, err := harness.StartProcess(s.Bin, s.Dir, s.Dir+"/mirror.log", append(s.Env(), buckettest.Serve(t, b)...),
		append(s.Flags(), "--bucket", "s3://test"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	run := func(code int, command string, parts ...string) string {
		t.Helper()
		return s.WantExit(s.Command(s.Bin, append(strings.Fields(command), "--data-dir", s.Data)...), code, parts...)
	}
	s.WantStatus(p, "/example.com/m/@v/v1.0.0.zip", 200)
	poll.WaitFor(t, "the confirmation of the zip", func() bool {
		return strings.Contains(s.WantStatus(p, "/metrics", 200), "modmirror_bucket_unconfirmed_changes 0\n")
	}, p.Output)

	b.Set(object, nil)
	run(0, "scrub", "bucket: 0 blobs listed", "1 version lost or damaged, 0 not repaired")
	if string(b.Bytes(object)) != string(zip) {
		t.Error("the scrub did not repair the object")
	}

	run(0, "remove example.com/m@v1.0.0 --reason test", "the zip is erased in s3://test; its trash keeps a copy until",
		"still keeps 2 object versions", object)
	if b.Bytes(object) != nil || len(b.Names("trash/")) != 1 {
		t.Errorf("after the removal, the bucket has %q", b.Names(""))
	}

	b.Fail(buckettest.ErrDenied, buckettest.Versions)
	run(1, "remove example.com/m@v1.0.0 --reason test", "is removed", "cannot tell whether")
	b.Fail(buckettest.ErrDenied, buckettest.List)
	run(1, "scrub", "the scrub of the bucket is INCOMPLETE")
}
