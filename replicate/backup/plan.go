package backup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"modmirror/mirror/artifact/modfacts"
	"modmirror/replicate/catalog"
	"modmirror/replicate/history"
)

// A restore first compares the backup with all later data within reach, and changes nothing. The
// result is a plan for the catalog, and the findings in the [RestoreReport]. The output, the exit code
// and the operator's next steps come from that report alone.

// plan is what a restore adds to the backup's catalog.
type plan struct {
	pins        []catalog.Pin
	orphans     []catalog.OrphanedZip
	facts       []modfacts.News   // the deleted tags of later data
	unconfirmed []int64           // the changes whose blobs have left the bucket's blobs/
	commands    []catalog.Command // repeat the changes of later data
	revoked     []catalog.Token   // the secrets that later data has revoked
	now         time.Time
	policyTime  time.Time // of a policy among the commands
}

// makePlan compares the catalog c with all later data. The plan has what can be kept, and the report
// names the rest.
func (r *restore) makePlan(ctx context.Context, src restoreSource, work string, c *checkedCatalog) (plan, error) {
	p := plan{now: time.Now()}
	if rep := r.report.Continuous; rep != nil {
		p.unconfirmed = rep.erasedSeqs
	}

	backup, backupErr := history.Read(ctx, c.Reader, p.now)
	losses, lossesErr := newLossFinder(ctx, c)
	if err := errors.Join(backupErr, lossesErr, r.listOldNodes(ctx, c)); err != nil {
		return p, err
	}

	r.report.hasSigningKey = backup.Key != nil && backup.Key.Verifier != ""

	rules := history.NewRestore(backup)
	k := &comparison{
		restore: r, restored: c, work: work, now: p.now, losses: losses,
		revocations: &revocationFinder{rules: rules},
		tokens:      &tokenFinder{rules: rules, now: p.now, valid: map[string]catalog.Token{}},
	}
	k.compareAll(ctx, src)
	r.report.LostUnknown, r.report.hasUnknownChanges = k.unread, !k.knowsAllChanges()

	k.revocations.keep(&p, &r.report)
	k.tokens.keep(&r.report)
	if rep := r.report.Repeated; rep != nil {
		p.commands, p.policyTime = append(p.commands, rep.commands...), rep.Rules.Policy.Time
	}
	losses.keep(&p, &r.report)
	return p, errors.Join(ctx.Err(), r.listWithoutSource(ctx, c), r.listValidTokens(ctx, c))
}

// apply writes the plan into the closed catalog at path.
func (p plan) apply(path string) error {
	if err := errors.Join(catalog.AddPins(path, p.pins), catalog.AddOrphanedZips(path, p.orphans)); err != nil {
		return err
	}
	if err := catalog.AddModuleFacts(path, p.facts, p.now); err != nil {
		return err
	}
	if len(p.unconfirmed) > 0 {
		if err := catalog.UnconfirmBlobs(path, p.unconfirmed); err != nil {
			return err
		}
	}

	if err := catalog.Repeat(path, p.commands, p.now, p.policyTime); err != nil {
		return fmt.Errorf("repeat the changes of later data: %w", err)
	}
	return catalog.AddRevoked(path, p.revoked)
}
