package backup

import (
	"context"
	"fmt"
	"io"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/replicate"
)

// listRemovals reports the removals, malware blocks and policy that a later catalog has and the
// backup lacks.
func (r *restore) listRemovals(ctx context.Context, c *checkedCatalog, later *replicate.Catalog) {
	restored, _ := c.Policies().Policy(ctx, 0) // cannot fail, since all rows of c have been verified
	if last, _ := later.Policies().Policy(ctx, 0); last.Text != restored.Text {
		r.report.Policy = last.Version
	}

	all, _ := later.Retention().Removals(ctx)
	for _, removal := range all {
		if c.Retention().CheckRemoved(ctx, removal.Module) == nil {
			r.report.Allowed = append(r.report.Allowed, removal.Module.String())
		}
	}

	kept, _ := c.Blocks().All(ctx)
	blocks, _ := later.Blocks().All(ctx)
	for _, b := range blocks {
		if b.Stored && !slices.ContainsFunc(kept, func(k artifact.Block) bool { return k.Module == b.Module }) {
			r.report.Unblocked = append(r.report.Unblocked, b.Module.String())
		}
	}
}

func (r RestoreReport) printRemovals(w io.Writer) {
	if r.Policy > 0 {
		fmt.Fprintf(w, "! policy %d of the replaced mirror is no longer in force: repeat modmirror policy apply\n",
			r.Policy)
	}
	for _, version := range r.Allowed {
		fmt.Fprintf(w, "! served again, and was removed after the backup: repeat modmirror remove %s\n", version)
	}
	for _, version := range r.Unblocked {
		fmt.Fprintf(w, "! blocked as malware after the backup: run modmirror blocks --recheck %s\n", version)
	}
}

// warnOfDrops warns about older backups that may remain incomplete even after the damaged archive p
// is rebuilt. They may need zips that the mirror has since deleted and can no longer supply. We
// cannot be sure, because reading their catalogs requires the private key.
func (m *maker) warnOfDrops(ctx context.Context, s *encryptedDir, c *checkedCatalog, p pack) error {
	var last int64
	for z, err := range c.Retention().Dropped(ctx) {
		if err != nil {
			return err
		}
		last = max(last, z.Seq)
	}

	for _, g := range s.index.Generations {
		if p.From < g.Point.Seq && g.Point.Seq <= last {
			m.reportDamage("generation %s may need dropped or removed zips from that pack: "+
				"test it with modmirror restore --check --generation", g.Name)
		}
	}
	return nil
}
