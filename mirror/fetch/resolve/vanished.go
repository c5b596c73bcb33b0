package resolve

import (
	"context"
	"fmt"
	"time"

	"modmirror/mirror/artifact"
)

// A proxy reports a failing git host as 404, or with an empty list, just as it reports a deleted module.
// Only the held versions would stay listed, and "go get MODULE@latest" would downgrade a project. So the
// mirror first fetches the version that was @latest. If the source denies that too, the module is deleted.

// sendList requests the source's list, for a refresh of the list or of @latest.
func (p *pathCache) sendList(ctx context.Context, q artifact.Question) (artifact.Reply, error) {
	path := q.Module.Path
	list, err := p.send(ctx, q)
	isNotFound := artifact.IsDefinitelyAbsent(err)
	isEmpty := err == nil && len(list.Versions) == 0 && list.Commit == ""

	isChecked := p.config.SaveLatest != nil && p.Source(path).MayLoseLists
	if !isChecked || !(isNotFound || isEmpty) {
		return list, err
	}

	// A module without tags always has an empty list, so that alone says nothing about its newest commit.
	lostCommit := isNotFound || p.op == artifact.OpLatest
	saved, saveErr := p.config.SaveLatest(ctx, path, lostCommit)
	if saveErr != nil {
		return artifact.Reply{}, fmt.Errorf("the source lists no version, and %v: %w", saveErr, artifact.ErrSearchFailed)
	}
	if len(saved) == 0 {
		return list, err
	}

	// A peer that has asked may not have applied their commits yet.
	return artifact.ParseReply(q, artifact.FormatList(saved), time.Now())
}
