package server

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/feature/ownsumdb"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/store/bucket/buckettest"
)

// useOwnBucket gives the nodes a bucket and --own-sumdb-bucket, from their next start.
func (c *forkCluster) useOwnBucket(b *simBucket) *forkCluster {
	c.bucket = b
	for _, n := range c.nodes {
		n.extra = append(n.extra, "--bucket", b.String(), "--"+ownBucketFlag)
	}
	return c
}

// operate sends the request of a command to the first node.
func operate[Q, R any](c *forkCluster, handler func(operator, api.Request, Q) (R, error), request Q) {
	c.site.t.Helper()
	l := c.nodes[0].serving()
	r := httptest.NewRequestWithContext(l.ctx, http.MethodPost, "/", nil)
	_, err := handler(operator{l.n}, api.Request{Request: r, Caller: &auth.Reader{}}, request)
	c.site.must(err)
}

func unbind(o operator, r api.Request, q api.UnbindRequest) ([]api.Unbound, error) {
	return o.n.ownSumDB.Unbind(r, q)
}

// takeOver does what modmirror bucket take-over does.
func (c *forkCluster) takeOver() { operate(c, operator.takeOver, api.TakeOverRequest{By: "operator"}) }

// awaitName waits until the status of a name on a node is as wanted.
func (c *forkCluster) awaitName(k *simName, n *simNode, inBucket bool, problem string) {
	c.site.t.Helper()
	c.site.await(func() string {
		if l := n.serving(); l == nil {
			return n.name + " does not serve"
		} else if _, name := k.statusOn(l); name.InBucket != inBucket || !strings.Contains(name.Problem, problem) {
			return fmt.Sprintf("%s has the status %+v", n.name, name)
		}
		return ""
	})
}

// A backup is restored while the bucket is down and the old cluster runs. Meanwhile, a tag has
// moved. With witnesses, the backup is older than the option.
func TestNoForkAfterRestoreWithBucket(t *testing.T) {
	forkScenario(t, func(f *forkSite) {
		b := &simBucket{}
		old, k := f.signing(1)
		saved := old.backUp()
		old.useOwnBucket(b).restart()
		if old.signs(k); !f.witnessed {
			saved = old.backUp()
		}
		old.signs(k)
		moved, number := old.held[len(old.held)-2], f.versions
		old.source.tagPrivate(number, 1)

		b.Fail(buckettest.ErrDown)
		c := f.restore(saved).useOwnBucket(b)
		c.startWith(k, old.usedKey(k))
		l := c.nodes[0].serving()
		c.serves(k, l.node, saved.held)
		if a, _ := l.ask(harness.ArtifactPath(moved, artifact.Zip)); a.status != http.StatusServiceUnavailable {
			f.t.Fatalf("a private version before the takeover: %d %s", a.status, a.body)
		}
		b.SetFault(nil)
		c.awaitName(k, l.node, true, "does not own its prefix")
		old.signs(k)
		c.takeOver()
		c.signs(k)

		a, _ := l.ask(harness.ArtifactPath(moved, artifact.Zip))
		if alarms, _ := l.n.activity.Events(); a.status != http.StatusForbidden || !strings.Contains(fmt.Sprint(alarms), "bad refused") {
			f.t.Errorf("a moved tag: %d %s; events %v", a.status, a.body, alarms)
		}
		old.source.tagPrivate(number, 0)
		time.Sleep(10 * time.Minute)
		c.held = append(c.held, old.held...)
		c.signs(k)

		old.awaitName(k, old.nodes[0], true, "has taken over this name")
		if status, body := k.lookup(old.nodes[0].serving().audited(), f.newVersions()[0].String()); status != http.StatusServiceUnavailable {
			f.t.Errorf("the old cluster answers %d %s", status, body)
		}
	})
}

// An operator recovers a node that lags, while the majority goes on.
func TestNoForkAfterRecoveryWithBucket(t *testing.T) {
	forkScenario(t, func(f *forkSite) {
		b := &simBucket{}
		old, k := f.machines(3).useOwnBucket(b), f.newKey("")
		old.startWith(k, k.pristine)
		old.signs(k)
		survivor := old.lead().node
		majority := old.isolate(survivor)
		old.signs(k, majority...)
		c := old.recoverFrom(survivor, old.held)
		c.awaitName(k, c.nodes[0], true, "start this node with that --bucket")
		c.useOwnBucket(b).restart()
		c.takeOver()
		c.signs(k)

		m := f.newVersions()[0]
		if status, body := k.lookup(majority[0].serving().audited(), m.String()); status != http.StatusServiceUnavailable {
			f.t.Errorf("the old cluster answers %d %s", status, body)
		}
		old.awaitName(k, majority[0], true, "has taken over this name")
	})
}

// The name uses the bucket until the last node runs without the option.
func TestOwnBucketIsTurnedOffByAllNodes(t *testing.T) {
	runForkSite(t, false, func(f *forkSite) {
		c, k := f.machines(3).useOwnBucket(&simBucket{}), f.newKey("")
		c.startWith(k, k.pristine)
		c.signs(k)
		for i, n := range c.nodes {
			n.stop()
			n.extra = slices.DeleteFunc(n.extra, func(arg string) bool { return arg == "--"+ownBucketFlag })
			n.start()
			before := len(c.bucket.Names("own/"))
			time.Sleep(20 * time.Second)
			last := i == len(c.nodes)-1
			if !last && len(c.bucket.Names("own/")) != before {
				f.t.Errorf("with %d nodes without the option, the chain has changed", i+1)
			}
			c.awaitName(k, n, !last, "")
			c.signs(k)
		}
	})
}

func TestOwnBucketNeedsConditionalWrites(t *testing.T) {
	store := &buckettest.Memory{Unconditional: true}
	if err := ownsumdb.CheckBucket(t.Context(), config.Bucket{OwnSumDB: true}, store); err == nil || !strings.Contains(err.Error(), "needs conditional writes") {
		t.Errorf("ownsumdb.CheckBucket = %v", err)
	}
}
