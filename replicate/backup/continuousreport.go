package backup

import (
	"fmt"
	"io"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/units"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
)

// ContinuousReport is the part of a [RestoreReport] about a continuous backup.
type ContinuousReport struct {
	Bucket string          `json:"bucket"`
	Moment time.Time       `json:"moment"`
	Span   continuous.Span `json:"span"`
	// Earlier is true if the backup was restored to a point before its latest state.
	Earlier bool   `json:"earlier,omitempty"`
	Unread  string `json:"unread,omitempty"` // why the latest catalog could not be read
	// Unconfirmed is the number of blobs whose upload the old cluster had not yet verified.
	Unconfirmed int `json:"unconfirmed"`
	// Trashed is the number of blobs found only in the bucket's trash. The restored node will move
	// them back.
	Trashed int `json:"trashed,omitempty"`
	// Rescued is the number of blobs that were missing from the bucket and were copied from the old
	// data directory instead.
	Rescued int `json:"rescued,omitempty"`
	// Missing lists the artifacts that should be in the bucket but are not.
	Missing []string `json:"missing,omitempty"`
	// Archived lists the artifacts that the bucket has in an offline tier.
	Archived []string `json:"archived,omitempty"`
	// Erased lists the artifacts that were deliberately deleted after the restore point.
	Erased []string `json:"erased,omitempty"`
	// Untiled is the number of checksum records that cannot be verified because a tile is missing.
	Untiled int `json:"untiled,omitempty"`
	// NoHead lists the checksum databases for which tiles of the latest tree head are missing.
	NoHead []string `json:"noHead,omitempty"`

	absent     map[artifact.Digest]bool // digests of the blobs listed in Missing and Erased
	erasedSeqs []int64                  // the catalog changes of the blobs in Trashed and Erased

	withoutBlob []module.Version // the versions of the absent blobs
}

func (r *ContinuousReport) addAbsent(use blobUse) {
	r.absent[use.ref.Digest] = true
	r.withoutBlob = append(r.withoutBlob, use.module)
}

// incomplete describes what is missing from the backup, or returns "" if it is complete.
func (r *ContinuousReport) incomplete() string {
	switch {
	case len(r.Missing) > 0:
		return fmt.Sprintf("it lacks %s, the first is the %s", units.Count(len(r.Missing), "blob"), r.Missing[0])
	case len(r.Archived) > 0:
		return fmt.Sprintf("it has %s in an archive tier, the first is the %s",
			units.Count(len(r.Archived), "blob"), r.Archived[0])
	case len(r.NoHead) > 0:
		return "it lacks tiles of the newest tree head of " + r.NoHead[0]
	case r.Untiled > 0:
		return "it lacks the tiles of " + units.Count(r.Untiled, "record")
	}
	return ""
}

func formatMoment(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// printMoment prints the point in time that was restored, and which changes may be lost.
func (r *ContinuousReport) printMoment(w io.Writer, p catalog.Point, hasOldData bool) {
	fmt.Fprintf(w, "continuous backup of cluster %s at entry %d, as of %s", p.Cluster, p.Index, formatMoment(r.Moment))
	if r.Earlier {
		fmt.Fprintf(w, "; the changes up to %s are left out\n", formatMoment(r.Span.Last))
		return
	}

	fmt.Fprintln(w, ", its last restore point, with revocations, removals and policy")
	if !hasOldData {
		fmt.Fprintln(w,
			"if the cluster kept running without its bucket, make its later revocations, removals and policy changes again,\n"+
				"  and replace the signing key for sites if it did so")
	}
}

// printGaps prints how many blobs the bucket holds, and which objects are missing.
func (r *ContinuousReport) printGaps(w io.Writer, blobs Sum) {
	fmt.Fprintf(w, "the catalog names %s, of which the bucket lists %d; %d not confirmed by the old cluster\n",
		units.Count(blobs.Files, "blob"), blobs.Files-r.Rescued-len(r.absent), r.Unconfirmed)
	if r.Trashed > 0 {
		fmt.Fprintf(w, "in the bucket's trash: %s, which the node moves back\n", units.Count(r.Trashed, "blob"))
	}
	if r.Rescued > 0 {
		fmt.Fprintf(w, "copied from the old data: %s that the bucket lacks\n", units.Count(r.Rescued, "blob"))
	}

	printSome(w, "! archived, so move it to a storage class with instant access", r.Archived)
	printSome(w, "! not in the bucket, so it must come from its upstream again", r.Missing)
	printSome(w, "! erased after this restore point, so it must come from its upstream again", r.Erased)
	if len(r.Missing)+len(r.Erased) > 0 {
		fmt.Fprintln(w, "an uploaded version has no upstream: its publisher must upload the same files again")
	}
	if r.Untiled > 0 || len(r.NoHead) > 0 {
		fmt.Fprintf(w, "! the bucket lacks tiles: the node fetches them, and until then the lookups of %s can fail\n",
			units.Count(r.Untiled, "record"))
	}
	if r.Unread != "" {
		fmt.Fprintf(w, "! repeat the removals and policy changes made after this restore point, which cannot be listed: %s\n",
			r.Unread)
	}
}

func printSome(w io.Writer, what string, all []string) {
	const maxPrinted = 20
	for _, one := range all[:min(len(all), maxPrinted)] {
		fmt.Fprintf(w, "%s: %s\n", what, one)
	}
	if more := len(all) - maxPrinted; more > 0 {
		fmt.Fprintf(w, "%s: %d more; --json lists all\n", what, more)
	}
}
