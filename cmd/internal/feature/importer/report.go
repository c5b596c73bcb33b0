package importer

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/feature/importer/source"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
)

// Kind classifies a [Problem] found during an import.
type Kind string

const (
	// Differs means that the go.sum files, the source and the mirror disagree about the content of
	// a private version.
	Differs Kind = "differs"
	// Missing means that a go.sum file lists a private version that neither the source nor the
	// mirror has.
	Missing Kind = "missing"
	// Incomplete means that one of the version's files is missing or truncated.
	Incomplete Kind = "incomplete"
	// Invalid means that a file failed verification.
	Invalid Kind = "invalid"
	// Damaged means that a stopped node or a backup has lost one of the version's files, or a part of
	// its catalog.
	Damaged Kind = "damaged"
	// Unknown means that the checksum database has no record of the version.
	Unknown Kind = "unknown"
	// Refused means that the mirror or the source refuses to serve the version.
	Refused Kind = "refused"
	// Failed covers all other errors, such as an outage or an unreadable file.
	Failed Kind = "failed"
)

const fetchedLater = "the mirror fetches these versions on request, so first repair private ones in the old proxy"

// advice tells the operator what to do about each kind of problem.
var advice = map[Kind]string{
	Differs:    "import a store with the content that your go.sum files pin; stored content never changes",
	Missing:    "run modmirror warm on the go.sum files while the old proxy is the upstream of these modules",
	Incomplete: fetchedLater,
	Invalid:    "the source has damaged or altered files; " + fetchedLater,
	Damaged: "the mirror fetches these versions again if a source has them; " +
		"for an upload, import another node's directory or a backup, or publish its original files again",
	Unknown: "if these modules are private, add them to `private`, run modmirror reload, and import again",
	Refused: "see the reasons above",
	Failed:  "run the same command again",
}

// Problem describes why a version was not imported, or a hash mismatch that was found for it.
type Problem struct {
	Kind    Kind   `json:"kind"`
	Module  string `json:"module"`
	Version string `json:"version"`
	Reason  string `json:"reason"`
}

func (p Problem) String() string {
	return fmt.Sprintf("%-10s %s: %s", p.Kind, module.Version{Path: p.Module, Version: p.Version}, p.Reason)
}

// KindError is an error that lets a source or target choose the [Kind] under which it is reported.
type KindError struct {
	Kind   Kind
	Reason string
}

func (e *KindError) Error() string { return e.Reason }

// Report is the result of an import. In a dry run, Imported counts the versions that an import
// would send.
type Report struct {
	DryRun   bool `json:"dryRun"`
	Complete bool `json:"complete"` // false if the import stopped early
	Versions int  `json:"versions"`
	Imported int  `json:"imported"`
	// Private counts the imported versions that are private.
	Private int `json:"private"`
	// Pinned counts the imported private versions whose zip hash matches a line in a go.sum file.
	Pinned int `json:"pinned"`
	// NoZip counts the versions that were imported with a go.mod file but no zip.
	NoZip   int          `json:"noZip"`
	Stored  int          `json:"alreadyStored"`
	Bytes   int64        `json:"bytes"`
	Seconds float64      `json:"seconds"`
	Counts  map[Kind]int `json:"problemCounts"`
	// Public counts the versions that would be looked up in a checksum database, grouped by host or
	// organisation. It is filled in only during a dry run.
	Public map[string]int `json:"publicPrefixes,omitempty"`
}

func (r *Report) add(mv module.Version, out outcome, err error) {
	r.Versions++
	if out.alreadyStored {
		r.Stored++
	}
	if !out.imported || err != nil {
		return
	}

	r.Imported++
	r.Bytes += out.bytes
	if out.noZip {
		r.NoZip++
	}
	if out.pinned {
		r.Pinned++
	}
	if out.private {
		r.Private++
	} else if r.DryRun {
		r.Public[owner(mv.Path)]++
	}
}

// owner returns the host part of a module path. For public hosting services it includes the
// organisation, as in "github.com/acme".
func owner(path string) string {
	elems := strings.Split(path, "/")
	hostingServices := []string{"github.com", "gitlab.com", "bitbucket.org", "dev.azure.com"}
	if len(elems) > 1 && slices.Contains(hostingServices, elems[0]) {
		return elems[0] + "/" + elems[1]
	}
	return elems[0]
}

// Print writes the report in human-readable form.
func (r Report) Print(w io.Writer) error {
	var b strings.Builder
	if len(r.Public) > 0 {
		b.WriteString("The import sends module names with these prefixes to the checksum database. Add your own to `private` first.\n")
		for _, prefix := range slices.Sorted(maps.Keys(r.Public)) {
			fmt.Fprintf(&b, "%8d  %s\n", r.Public[prefix], prefix)
		}
	}

	verb := "imported (" + disk.Size(r.Bytes) + ")"
	if r.DryRun {
		verb = "to import"
		b.WriteString("dry run: nothing was stored, and public versions were not verified\n")
	}
	fmt.Fprintf(&b, "versions: %d %s, %d already stored, %d left out, in %.1f s\n",
		r.Imported, verb, r.Stored, r.Versions-r.Imported-r.Stored, r.Seconds)
	if r.NoZip > 0 {
		fmt.Fprintf(&b, "go.mod without a zip: %d\n", r.NoZip)
	}
	if r.Private > 0 {
		fmt.Fprintf(&b, "private: %d, of which %d confirmed by --go-sum\n", r.Private, r.Pinned)
	}

	for _, kind := range slices.Sorted(maps.Keys(r.Counts)) {
		fmt.Fprintf(&b, "%s: %d; %s\n", kind, r.Counts[kind], advice[kind])
	}

	_, err := io.WriteString(w, b.String())
	return err
}

// IsRefused reports whether an error returned by a [Target] means that the mirror refuses to serve
// the version.
func IsRefused(err error) bool {
	return errors.Is(err, artifact.ErrPolicy) || errors.Is(err, artifact.ErrBadRequest)
}

// classify returns the kind of problem that err represents, and a message for the report. It strips
// the generic text of a wrapped sentinel error from the end of the message.
func classify(err error) (Kind, string) {
	if e, ok := errors.AsType[*KindError](err); ok {
		return e.Kind, e.Reason
	}

	text := artifact.WithoutClass(err.Error(),
		artifact.ErrPolicy, artifact.ErrBadRequest, artifact.ErrVerification, artifact.ErrUnavailable, errIncomplete)

	switch {
	case errors.As(err, new(*source.DamageError)):
		return Damaged, text
	case errors.Is(err, errIncomplete):
		return Incomplete, text
	case errors.Is(err, artifact.ErrUnrecorded):
		return Unknown, "the checksum database does not know it"
	case IsRefused(err):
		return Refused, text
	case errors.Is(err, artifact.ErrConflict):
		return Differs, text
	case errors.Is(err, artifact.ErrVerification):
		return Invalid, text
	}
	return Failed, text
}
