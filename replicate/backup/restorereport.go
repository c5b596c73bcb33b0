package backup

import (
	"fmt"
	"io"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/units"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
)

// RestoreReport is the result of [Restore].
type RestoreReport struct {
	Dir      string   `json:"dataDir"`
	Node     string   `json:"node"`
	Cluster  string   `json:"cluster"`
	Manifest Manifest `json:"manifest"`
	Replaced string   `json:"replaced,omitempty"` // directory with the files of the replaced mirror
	// Repeated is nil if there is no old data of this mirror, and no other data has a revocation.
	Repeated  *Repeated `json:"repeated,omitempty"`
	OldUnread []string  `json:"oldUnread,omitempty"` // the parts of the old data that cannot be read
	// LostUploads lists the uploads whose files the restore has lost; see [RestoreReport.Err].
	LostUploads []string `json:"lostUploads,omitempty"`
	// LostUntagged is like LostUploads, for versions whose git tag is deleted.
	LostUntagged []string `json:"lostUntagged,omitempty"`
	// LostTokens lists the tokens that only later data has, as far as that could be read.
	LostTokens []LostToken `json:"lostTokens,omitempty"`
	// LostPermissions is like LostTokens, for the permissions that were added to a restored token.
	LostPermissions []LostPermissions `json:"lostPermissions,omitempty"`
	// Older describes the tree heads that the restore rolled back.
	Older []string `json:"older,omitempty"`
	// Tokens lists the tokens that the restore makes valid again, so that the operator can review
	// them.
	Tokens []RestoredToken `json:"tokens,omitempty"`
	// Allowed lists the versions that were removed after the backup and will now be served again.
	Allowed   []string `json:"allowed,omitempty"`
	Unblocked []string `json:"unblocked,omitempty"` // versions that were blocked after the backup
	// Policy is the version of a newer policy that the restore undoes, or 0 if there is none.
	Policy int64 `json:"policy,omitzero"`
	// Lost lists the private versions that only later data has, as far as that could be read.
	Lost []LostVersion `json:"lost,omitempty"`
	// LostUnknown describes the later data that could not be read, so that Lost may be incomplete.
	LostUnknown []string `json:"lostUnknown,omitempty"`
	// Damaged and DamagedPrivate list the blobs of public and private versions that were not restored,
	// because they are damaged or missing in the backup.
	Damaged        []string `json:"damaged,omitempty"`
	DamagedPrivate []string `json:"damagedPrivate,omitempty"`
	// Warnings describes further damage of the backup.
	Warnings []string `json:"warnings,omitempty"`
	// LedgerUntil is the time up to which the backup has the download history; zero if it has none.
	LedgerUntil time.Time `json:"ledgerUntil,omitzero"`
	// Steps lists what the operator must do next, in order. A drill has none.
	Steps []Step `json:"steps,omitempty"`
	// OldNodes has the addresses of the internal ports of the backup's cluster.
	OldNodes []string `json:"-"`
	// Newer lists the changes that only the continuous backup has, or says why they are unknown.
	Newer *continuous.Difference `json:"newer,omitempty"`
	// LiveBucket is the address of the old cluster's continuous backup (--bucket). It is set only
	// when restoring from a different backup.
	LiveBucket string            `json:"liveBucket,omitempty"`
	OwnSumDB   Inherited         `json:"ownSumDB,omitempty"`
	Continuous *ContinuousReport `json:"continuous,omitempty"`
	Checked    FsckReport        `json:"checked"`
	// Copy is the time spent copying, in seconds. It includes verifying the catalog and the blobs.
	Copy    float64         `json:"copySeconds"`
	Verify  float64         `json:"checkSeconds"`
	Seconds float64         `json:"seconds"` // duration of the whole restore
	audit   []catalog.Audit // entries to add to the new cluster's audit log

	withoutBlob []module.Version // the versions of the restored catalog that have lost a file

	backupDir         string    // the absolute path of the backup, if it is an unencrypted directory
	hadPeers          bool      // the old cluster is known to have had several nodes
	hasUnknownChanges bool      // later revocations, removals or policies may be missing from the report
	hasSigningKey     bool      // the backup has a key for sites
	wentBack          bool      // the operator has chosen an earlier state
	isEncrypted       bool      // reading the backup needs --identity
	oldDirs           []*oldDir // the readable data directories that restores have moved aside, the newest first
}

// Print writes the report in human-readable form.
func (r RestoreReport) Print(w io.Writer) error {
	r.printChecked(w)
	for _, o := range r.Older {
		fmt.Fprintf(w, "! rolled back: %s\n", o)
	}
	r.printOldData(w)
	r.printTokens(w)
	r.printLostTokens(w)
	r.printRemovals(w)
	r.printLost(w)
	r.printDamaged(w)
	r.OwnSumDB.Print(w)
	r.printNewer(w)
	if r.Replaced != "" {
		fmt.Fprintf(w, "the old data is now in %s\n", r.Replaced)
	}
	if r.Continuous != nil {
		fmt.Fprintln(w, "the zips stay in the bucket, which the node takes over unless the old cluster still runs")
		fmt.Fprintln(w, "for a test restore, add --bucket-read-only")
	}

	fmt.Fprintf(w, "restored in %s (copied in %s, checked in %s): node %s of the new cluster %s\n",
		seconds(r.Seconds), seconds(r.Copy), seconds(r.Verify), r.Node[:min(8, len(r.Node))], r.Cluster)
	return r.printSteps(w)
}

// PrintLiveBucket warns that a continuous backup exists at address, after a restore or recovery
// from other data. If address is empty, it prints nothing.
func PrintLiveBucket(w io.Writer, address string) {
	if address != "" {
		fmt.Fprintf(w, "! the continuous backup in %s may be newer, or older: start the node with that --bucket, and read modmirror status\n"+
			"  the node takes later revocations, removals and policy from there, and says if modmirror restore %[1]s loses less\n",
			printable.Text(address))
	}
}

func (r RestoreReport) printChecked(w io.Writer) {
	m := r.Manifest
	if r.Continuous != nil {
		r.Continuous.printMoment(w, m.Point, r.Repeated.isOldDataComplete())
		defer r.Continuous.printGaps(w, m.Blobs)
	} else {
		fmt.Fprintf(w, "backup of cluster %s at entry %d, made %s\n",
			m.Point.Cluster, m.Point.Index, m.Made.Format(time.RFC3339))
	}

	fmt.Fprintf(w, "checked: catalog of %s, root %d:%s; %s, %s",
		disk.Size(m.Catalog.Bytes), m.Point.Seq, m.Point.Root,
		units.Count(r.Checked.Manifests, "module version"), units.Count(r.Checked.Records, "proven record"))
	if r.Continuous == nil || r.Checked.Blobs > 0 {
		fmt.Fprintf(w, "; %s of %s by SHA-256 and go.sum hash",
			units.Count(r.Checked.Blobs, "blob"), disk.Size(r.Checked.Bytes))
	}
	fmt.Fprintln(w)
	if !r.LedgerUntil.IsZero() {
		fmt.Fprintf(w, "checked: the download history up to %s\n", formatMoment(r.LedgerUntil))
	}

	for _, d := range m.Databases {
		if r.Continuous != nil && slices.Contains(r.Continuous.NoHead, d.Name) {
			fmt.Fprintf(w, "checked: %s, signed tree head of %d records\n", d.Name, d.Size)
			continue
		}
		fmt.Fprintf(w, "checked: %s, signed tree head of %d records, and the tiles that lead to it\n", d.Name, d.Size)
	}
}

func seconds(s float64) time.Duration {
	return time.Duration(s * float64(time.Second)).Round(10 * time.Millisecond)
}
