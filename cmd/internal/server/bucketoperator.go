package server

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/feature/bucket"
	"modmirror/mirror/artifact"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
)

// unbind detaches the cluster's own checksum database from its bucket, so that signing can continue
// without the records stored there.
func (o operator) unbind(r api.Request, req api.UnbindRequest) ([]api.Unbound, error) {
	ctx := r.Context()
	n := o.n
	if err := cmp.Or(n.replica.Histories.Err(), n.cluster.Raft.Sync(ctx)); err != nil {
		return nil, err
	}
	names, err := n.replica.Own.Names(ctx)
	if err != nil {
		return nil, err
	}

	unbound := []api.Unbound{}
	for _, name := range names {
		if name.Bucket == "" {
			continue
		}
		if err := o.checkUnbind(r, name); err != nil {
			return nil, err
		}
		unbound = append(unbound, api.Unbound{Name: name.Name, Bucket: name.Bucket, Inherited: name.Inherited})
	}
	if req.DryRun {
		return unbound, nil
	}

	for _, u := range unbound {
		row := catalog.Audit{
			Time:   time.Now(),
			Actor:  req.By,
			Action: catalog.ActionSumDBUnbind,
			Reason: u.Name + " from " + u.Bucket,
		}
		if err := n.replica.Proposer.Audit(ctx, row); err != nil {
			return nil, err
		}
		if err := n.ownSumDB.db.Unbind(ctx, u.Name); err != nil {
			return nil, err
		}
	}
	return unbound, nil
}

// checkUnbind refuses to detach a checksum database from its bucket if clients may have seen signed
// tree heads that this cluster does not have.
func (o operator) checkUnbind(r api.Request, name artifact.OwnName) error {
	n := o.n
	if name.Retired {
		return nil
	}
	if name.Inherited && n.sources.buckets.Current != nil && n.sources.buckets.Current.String() == name.Bucket {
		return fmt.Errorf("%s is from before a restore or recovery, and only the records in %s can continue it; "+
			"see modmirror status", name.Name, name.Bucket)
	}

	store, err := n.sources.buckets.Open(name.Bucket)
	if err == nil && errors.Is(continuous.Owner(r.Context(), store, bucket.Owner(n.cluster.Raft)), continuous.ErrForeign) {
		return fmt.Errorf("%s has commits of another cluster or history, which may have signed as %s; see modmirror status",
			name.Bucket, name.Name)
	}
	return nil
}
