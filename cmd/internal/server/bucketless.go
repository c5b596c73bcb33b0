package server

import (
	"context"
	"time"

	"modmirror/mirror/artifact"
)

// addForgottenBucket explains the missing zips of a node without --bucket whose data comes from a
// cluster with one. A node with peers gets time to copy the zips from them.
func (l *problemList) addForgottenBucket(ctx context.Context, r *reporter, alone bool) {
	n := r.n
	p := n.mirror.Keeper().Progress()
	if n.bucket != nil || p.Missing == 0 || !alone && time.Since(p.Since) < 10*time.Minute {
		return
	}
	address, _ := n.replica.Catalog.BucketAddress(ctx) // the catalog reports its own damage
	if address == "" {
		return
	}
	l.add("settings", "this node lacks %s and has no --bucket; after a restore, or with --cache-size, "+
		"zips are only in the bucket: start it with the --bucket that its log names", artifact.Count(p.Missing, "blob"))
	r.bucketWarning.Do(func() {
		n.log.Warn("zips are missing because this node has no --bucket: start it with the bucket of its data", "bucket", address)
	})
}
