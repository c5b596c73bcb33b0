//go:build long

package e2e

import (
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket/buckettest"
)

func TestImportOfBucket(t *testing.T) {
	t.Parallel()
	s, b := newMoveSite(t), &buckettest.Memory{}
	var all []module.Version
	stock := func(name, info, mod, zip string) {
		mv := stockOld(s, name)
		all = append(all, mv)
		b.Set(info, s.Old.Artifact(mv, artifact.Info))
		b.Set(mod, s.Old.Artifact(mv, artifact.Mod))
		b.Set(zip, s.Old.Artifact(mv, artifact.Zip))
	}
	const athens, minio, goproxy = "example.com/Athens/@v/v1.0.0", movePrivate + "/Minio/v1.0.0/", "example.com/!goproxy/@v/v1.0.0-!r!c1"
	stock("example.com/Athens@v1.0.0", athens+".info", athens+".mod", athens+".zip")
	stock(movePrivate+"/Minio@v1.0.0", minio+"v1.0.0.info", minio+"go.mod", minio+"source.zip")
	stock("example.com/Goproxy@v1.0.0-RC1", goproxy+".info", goproxy+".mod", goproxy+".zip")
	p, env := s.Start(moveConfig(s, ", read: anyone")...), buckettest.Serve(t, b)
	run := func(code int, parts ...string) {
		t.Helper()
		cmd := s.ImportCommand("s3://test")
		cmd.Env = append(cmd.Env, env...)
		s.WantExit(cmd, code, parts...)
	}

	b.Fail(buckettest.ErrDenied)
	run(1, "the import stopped: list s3://test", "run the same command again")
	b.SetFault(nil)
	run(0, "is a bucket", "3 imported", "0 left out", "private: 1")
	reads := b.Requests(buckettest.Get)
	run(0, "3 already stored")
	if again := b.Requests(buckettest.Get) - reads; again != 3 {
		t.Errorf("the second import read %d objects, want the three of the private version", again)
	}
	if n := b.Requests(buckettest.Put, buckettest.Create, buckettest.Delete); n > 0 {
		t.Errorf("the import sent %d changes to the bucket", n)
	}
	s.Upstream.Down(true)
	s.Old.Down(true)
	wantStored(s, p, all...)
}
