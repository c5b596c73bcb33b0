package server

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
)

// takeOver makes this cluster the owner of its prefix in the bucket.
func (o operator) takeOver(r api.Request) (any, error) {
	var q api.TakeOverRequest
	if err := cluster.ReadJSON(r.Request, 4<<10, &q); err != nil {
		return nil, err
	}
	if !o.n.backup.writes() {
		return nil, errors.New("this node writes no backup: start it with --bucket, and without --bucket-read-only")
	}

	left, err := o.n.backup.writer.TakeOver(r.Context(), q.By, q.DryRun)
	if errors.Is(err, continuous.ErrOwned) {
		return api.TakeOver{Owned: true, Difference: continuous.Difference{Bucket: o.n.bucket.String()}}, nil
	}
	if err == nil && !q.DryRun {
		o.n.log.Warn("an operator has taken the bucket over", "owner", left.Owner, "by", q.By, "from", r.RemoteAddr)
		// Check the bucket's contents, because its previous owner may have deleted zips.
		o.n.backup.maintainer.AskScrub(true)
	}
	return api.TakeOver{Difference: left}, err
}

// unbind detaches the own checksum database from its bucket, so that signing can continue without
// the records stored there.
func (o operator) unbind(r api.Request) (any, error) {
	var q api.UnbindRequest
	if err := cluster.ReadJSON(r.Request, 4<<10, &q); err != nil {
		return nil, err
	}

	ctx, n := r.Context(), o.n
	if err := n.cluster.Raft.Sync(ctx); err != nil {
		return nil, err
	}
	names, err := n.replica.Own.Names(ctx)
	if err != nil {
		return nil, err
	}

	unbound := []api.Unbound{}
	for _, name := range slices.DeleteFunc(names, func(name artifact.OwnName) bool { return name.Bucket == "" }) {
		if err := o.checkUnbind(r, name); err != nil {
			return nil, err
		}
		unbound = append(unbound, api.Unbound{Name: name.Name, Bucket: name.Bucket, Inherited: name.Inherited})
	}
	if q.DryRun {
		return unbound, nil
	}

	for _, u := range unbound {
		row := catalog.Audit{Time: time.Now(), Actor: q.By, Action: "sumdb unbind",
			Reason: u.Name + " from " + u.Bucket}
		if err := n.replica.Proposer.Audit(ctx, row); err != nil {
			return nil, err
		}
		if err := n.own.db.Unbind(ctx, u.Name); err != nil {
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
	if name.Inherited && n.bucket != nil && n.bucket.String() == name.Bucket {
		return fmt.Errorf("%s is from before a restore or recovery, and only the records in %s can continue it; "+
			"see modmirror status", name.Name, name.Bucket)
	}

	store, err := n.buckets.openOther(name.Bucket)
	if err == nil && errors.Is(continuous.Owner(r.Context(), store, n.continuous()), continuous.ErrForeign) {
		return fmt.Errorf("%s has commits of another cluster or history, which may have signed as %s; see modmirror status",
			name.Bucket, name.Name)
	}
	return nil
}
