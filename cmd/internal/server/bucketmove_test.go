//go:build long

package server

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
)

// wantProblem checks the status of the first node, after all nodes have retried their pulls.
func (c caches) wantProblem(text string, advisesRemoval bool) {
	c.t.Helper()
	time.Sleep(2 * time.Minute)
	got := strings.Join(c.nodes[0].serving().n.reporter.status(c.t.Context()).Problems, "\n")
	if !strings.Contains(got, text) || strings.Contains(got, "modmirror remove") != advisesRemoval {
		c.t.Errorf("want %q, with advice to remove versions: %v; got\n%s", text, advisesRemoval, got)
	}
}

func TestUnreadableBlobsAreNotReportedAsLost(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	withCaches(t, func(t *testing.T, c caches) {
		mods, refs := c.fill("m", 2*cacheFits)
		c.awaitFit(refs)
		time.Sleep(time.Minute)
		for _, n := range c.nodes {
			c.source.set(func() { c.source.portal[n.ip] = http.StatusServiceUnavailable })
		}

		old, path := c.bucket, harness.ArtifactPath(mods[0], artifact.Zip)
		first, second := bucket.BlobName(refs[0].Digest), bucket.BlobName(refs[1].Digest)
		firstZip, secondZip := old.Bytes(first), old.Bytes(second)

		old.Archive(first)
		if a, _ := c.nodes[0].serving().ask(path); a.status != http.StatusServiceUnavailable {
			t.Errorf("an archived zip: %d %s, want 503", a.status, a.reason())
		}
		c.wantProblem("may be in the bucket s3://memory/test", false)

		next := &simBucket{sim: c.sim, Memory: buckettest.Memory{Address: "s3://memory/next"}}
		c.prefixes.Store(next.Address, next)
		for _, n := range c.nodes {
			n.stop()
			n.extra = append(n.extra, "--bucket", next.Address, "--retry-for", retry.DefaultWindow.String())
		}
		old.Fail(buckettest.ErrDenied)
		for _, n := range c.nodes {
			n.start()
		}
		const previous = "the previous bucket s3://memory/test, but cannot be read: "
		c.wantProblem(previous+"access denied", false)

		old.SetFault(func(ctx context.Context, _ buckettest.Op, _ string) error { <-ctx.Done(); return ctx.Err() })
		c.wantProblem(previous+"no response", false)

		old.Fail(errors.Join(bucket.ErrNoBucket, artifact.ErrUnavailable))
		c.wantProblem(previous+"the bucket does not exist", true)

		old.Set(second, nil)
		old.SetFault(nil)
		c.wantProblem("the object is archived", false)

		old.Set(first, nil)
		c.wantProblem("not available from any node", true)

		// A client outlasts a short outage of the previous bucket.
		old.Fail(retry.Mark(buckettest.ErrDown))
		old.Set(first, firstZip)
		old.Set(second, secondZip)
		time.AfterFunc(30*time.Second, func() { old.SetFault(nil) })
		c.get(c.nodes[0], path)
		c.wantProblem("", false)
	})
}
