package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/units"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
	"modmirror/sumdb/own"
)

// Running describes a running cluster, so that [Drill] can check whether a backup belongs to it.
type Running struct {
	Cluster  string
	Bucket   string   // the address of its continuous backup, if any
	Fenced   bool     // the cluster has stopped writing to Bucket
	Problems []string // the problems of its continuous backup
	// Ancestors are the clusters from which this one was restored or recovered.
	Ancestors []string
}

// checkCurrent returns an error if the backup, though intact, belongs to a cluster that has since
// been replaced, or is no longer updated by the running cluster. The check is skipped if the
// operator has set --at or --generation.
func (d *drill) checkCurrent(ctx context.Context, src restoreSource) error {
	o := d.restore.RestoreOptions
	cluster := d.report.Restore.Manifest.Point.Cluster
	if d.choosesState() {
		return nil
	}

	s, isContinuous := src.(*continuousSource)
	if isContinuous {
		if other, err := continuous.Displaced(ctx, s.store); err != nil {
			return err
		} else if other != "" {
			return notCurrent(cluster, other, "see modmirror status on that one")
		}
	}
	if o.Running == nil {
		return nil
	}

	running, queryErr := o.Running(ctx)
	if i := slices.IndexFunc(running, func(r Running) bool { return r.Cluster == cluster }); i >= 0 {
		d.report.Current = true
		if !isContinuous {
			return nil
		}

		sameBucket := running[i].Bucket == s.String()
		if running[i].Fenced || !sameBucket {
			return fmt.Errorf("cluster %s runs, but no longer writes this backup; see modmirror status: %w",
				cluster, artifact.ErrVerification)
		}
		if problems := running[i].Problems; len(problems) > 0 {
			return fmt.Errorf("a restore may lose changes, because the running cluster reports: %s: %w",
				printable.Text(problems[0]), artifact.ErrVerification)
		}
		return nil
	}

	for _, r := range running {
		if isContinuous && r.Bucket == s.String() {
			return notCurrent(cluster, r.Cluster, "see modmirror status")
		}
		if !isContinuous && slices.Contains(r.Ancestors, cluster) {
			return notCurrent(cluster, r.Cluster,
				"back it up to a new directory or prefix, or check an old backup with --generation")
		}
	}
	if queryErr != nil {
		flag := "--generation"
		if isContinuous {
			flag = "--at"
		}
		return fmt.Errorf("cannot compare it with the running cluster: %w; name another node with --peer, "+
			"or check only the backup with %s", queryErr, flag)
	}
	if len(running) > 0 { // only warn, because one machine may check the backups of several mirrors
		d.warn("it is the backup of cluster %s, but this machine runs cluster %s, which is not in it", cluster,
			running[0].Cluster)
	}
	return nil
}

// choosesState reports whether the operator has named the state to check, which may be an old one.
func (d *drill) choosesState() bool { return !d.restore.At.IsZero() || d.restore.Generation != "" }

func notCurrent(backedUp, running, advice string) error {
	return fmt.Errorf("it is the backup of cluster %s, and not of the running cluster %s; %s: %w",
		backedUp, running, advice, artifact.ErrVerification)
}

// checkOwnSumDB checks whether a restored cluster could keep operating its own checksum database,
// the one for private modules. If the database saves its records in a bucket, it is an error if the
// log cannot be continued from those records, or if they cannot be read.
func (d *drill) checkOwnSumDB(ctx context.Context, src restoreSource, c *catalog.Reader) error {
	names, namesErr := c.Own().Names(ctx)
	ownLog, err := c.Own().State(ctx)
	liveBucket, bucketErr := c.BucketAddress(ctx)
	if err := errors.Join(namesErr, err, bucketErr); err != nil {
		return err
	}

	for _, n := range names {
		if n.Retired {
			continue
		}
		if n.Bucket == "" {
			if err := d.checkLossIsAccepted(n, liveBucket != ""); err != nil {
				return err
			}
			continue
		}

		store, err := d.bucketAt(src, n.Bucket)
		if err == nil {
			err = own.CheckChain(ctx, continuous.OwnBucket{Store: store}, n, ownLog.Size, c.Own().Hashes(ctx))
		}

		switch {
		case err == nil:
			d.report.Continues = append(d.report.Continues, n.Name)
		case errors.Is(err, own.ErrCannotContinue):
			return fmt.Errorf("%w; see modmirror status on the leader", err)
		default:
			return fmt.Errorf("the private checksum database %s continues only with its records in %s, which cannot be read (%w); "+
				"give this command access to that bucket; if the bucket is gone, run modmirror sumdb unbind on the running cluster",
				n.Name, n.Bucket, err)
		}
	}
	return nil
}

// checkLossIsAccepted handles a database whose records are in no bucket. Witnesses are no
// substitute: they keep the name only if nothing was signed after the backup.
func (d *drill) checkLossIsAccepted(n artifact.OwnName, clusterHasBucket bool) error {
	loss := fmt.Sprintf("a restore ends the private checksum database %s, and every client must change GOSUMDB", n.Name)
	if len(n.Witnesses) > 0 {
		loss = fmt.Sprintf(
			"after a restore, the private checksum database %s continues only if its witnesses know no newer head", n.Name)
	}
	if d.choosesState() || d.restore.Reason != "" {
		d.warn("%s; set --own-sumdb-bucket", loss)
		return nil
	}

	flags := "--own-sumdb-bucket"
	if !clusterHasBucket {
		flags = "--bucket and " + flags
	}
	return fmt.Errorf("%s; start the nodes with %s, and check a later backup; "+
		"to accept this loss, add --force-older-head --reason TEXT: %w", loss, flags, artifact.ErrVerification)
}

func (d *drill) bucketAt(src restoreSource, address string) (bucket.Store, error) {
	if s, ok := src.(*continuousSource); ok && s.String() == address {
		return s.store, nil
	}
	if d.restore.OpenBucket == nil {
		return nil, errors.ErrUnsupported
	}
	return d.restore.OpenBucket(address)
}

func (d *drill) warn(format string, args ...any) {
	d.report.Warnings = append(d.report.Warnings, printable.Text(fmt.Sprintf(format, args...)))
}

// Rules summarizes the tokens, removals and policy in a backup.
type Rules struct {
	Tokens   int   `json:"tokens"`
	Removals int   `json:"removals"`
	Policy   int64 `json:"policy"` // the policy's version, or 0 if there is no policy
}

// latestPolicy is the version number that selects a catalog's current policy.
const latestPolicy = 0

// checkRules counts the backup's tokens and removals, and parses its policy. It returns an error if
// any of them cannot be loaded, since a restored node would then refuse to serve versions.
func (d *drill) checkRules(ctx context.Context, c *catalog.Reader) error {
	rules := &d.report.Rules
	removals, removalsErr := c.Retention().Removals(ctx)
	stored, policyErr := c.Policies().Policy(ctx, latestPolicy)
	tokensErr := c.EachToken(ctx, func(catalog.Token) { rules.Tokens++ })
	if err := errors.Join(removalsErr, policyErr, tokensErr); err != nil {
		return err
	}

	rules.Removals, rules.Policy = len(removals), stored.Version
	if stored.Version > 0 {
		if _, err := policy.ParseStored(stored.Text); err != nil {
			return fmt.Errorf("this release cannot load policy %d: %w", stored.Version, err)
		}
	}
	return nil
}

// checkCatalog runs the checks that do not need a running mirror.
func (d *drill) checkCatalog(ctx context.Context, src restoreSource) error {
	c, err := OpenCatalog(d.restore.Dir)
	if err != nil {
		return err
	}
	defer c.Close() // opened read-only, so the error can be ignored

	if err := d.checkCurrent(ctx, src); err != nil {
		return err
	}
	return errors.Join(d.checkRules(ctx, c.Reader), d.checkOwnSumDB(ctx, src, c.Reader))
}

func (d DrillReport) printCatalog(w io.Writer) {
	policy := "no policy"
	if d.Rules.Policy > 0 {
		policy = fmt.Sprint("policy ", d.Rules.Policy)
	}
	fmt.Fprintf(w, "checked: %s, %s, %s\n",
		units.Count(d.Rules.Tokens, "token"), units.Count(d.Rules.Removals, "removal"), policy)

	for _, name := range d.Continues {
		fmt.Fprintf(w, "checked: the private checksum database %s can continue from its bucket, if you have its key file\n",
			name)
	}
	if d.Current {
		fmt.Fprintln(w, "checked: it is the backup of the running cluster")
	} else {
		fmt.Fprintln(w,
			"not checked: whether the backup is that of a running cluster; for that, check the newest backup on one of its nodes")
	}
	for _, warning := range d.Warnings {
		fmt.Fprintf(w, "! %s\n", warning)
	}
}
