package artifact

import (
	"fmt"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"
)

// The own log is the transparency log in which a cluster records its private module versions. With
// a signing key, the cluster serves it as a checksum database, and then adds public versions too.
// The key's name, such as sum.example.com, is the name of that database. Witnesses are outside
// servers that cosign its tree heads. Its records can be saved to a bucket, in numbered files
// called segments.

// OwnLog is the value of [Record.Database] for a record that is about to be added to the cluster's
// own log. The cluster id is appended on commit. The value cannot collide with a checksum database,
// whose name never contains a "+".
const OwnLog = "cluster+"

// IsOwn reports whether r belongs to a cluster's own log, and not to a checksum database.
func (r Record) IsOwn() bool { return strings.HasPrefix(r.Database, OwnLog) }

// NewOwnRecord returns the record of m for the cluster's own log, with the sums of its zip and
// go.mod. The record gets its ID when the manifest is committed.
func NewOwnRecord(m module.Version, zip, mod string) Record {
	text := fmt.Appendf(nil, "%s %s %s\n%s %s/go.mod %s\n", m.Path, m.Version, zip, m.Path, m.Version, mod)
	return Record{Database: OwnLog, Text: text}
}

// Logged is the record of one module version in the cluster's own transparency log.
type Logged struct {
	ID             int64
	Module         module.Version
	ZipSum, ModSum string
	Source         Source // zero for a private version
}

// Source identifies the checksum database record that a public version was verified against. ID is
// the record's index, and TreeSize is the size of the signed tree used for the proof.
type Source struct {
	Database     string
	ID, TreeSize int64
	// GoSumForm is set if the record states its source in the form of a go.sum line. See [Logged.Text].
	GoSumForm bool
}

// String returns the source as its record states it.
func (s Source) String() string {
	if s.GoSumForm {
		return fmt.Sprintf("%s:%d:%d", s.Database, s.ID, s.TreeSize)
	}
	return fmt.Sprintf("%s %d %d", s.Database, s.ID, s.TreeSize)
}

// IsPrivate reports whether the version is private, meaning that no public checksum database was
// used to verify it.
func (l Logged) IsPrivate() bool { return l.Source.Database == "" }

// IsLegacy reports whether newer clients reject the record. See [Logged.Text].
func (l Logged) IsLegacy() bool { return !l.IsPrivate() && !l.Source.GoSumForm }

// Text returns the record as it is hashed into the tree. A public version has a third line for
// auditors, which the go command ignores:
//
//	golang.org/x/text v0.3.0 h1:g61tztE5qeGQ89tm6NTjjM9VPIm088od1l6aSorWRWg=
//	golang.org/x/text v0.3.0/go.mod h1:NqM8EUOU14njkJ3fqMW+pc6Ldnwhi/IjpwHt7yyuwOQ=
//	golang.org/x/text v0.3.0/modmirror.source sum.golang.org:0:66385784
//
// Edges tell public records from private ones by that line. In a legacy record, from before feature
// level 24, it is "sum.golang.org 0 66385784". From v0.44.0 on, the client in golang.org/x/mod/sumdb
// rejects that form.
func (l Logged) Text() []byte {
	text := NewOwnRecord(l.Module, l.ZipSum, l.ModSum).Text
	switch {
	case l.IsPrivate():
		return text
	case l.IsLegacy():
		return fmt.Appendf(text, "%s\n", l.Source)
	}
	return fmt.Appendf(text, "%s %s/modmirror.source %s\n", l.Module.Path, l.Module.Version, l.Source)
}

// OwnHead is a signed tree head of the cluster's own transparency log.
type OwnHead struct {
	Key        string // the verifier key, which clients set as GOSUMDB
	Cluster    string // the ID of the cluster that signed the tree head
	By         string // the ID of the node that signed the tree head
	Note       []byte // the signed tree head for the go command
	Checkpoint []byte // the same tree as a checkpoint (c2sp.org/tlog-checkpoint), with cosignatures
	// Witnesses lists the keys of the witness servers in sorted order. A majority of them must
	// cosign both this tree head and the next one.
	Witnesses []string
	// Bucket is the address of the object storage bucket where the log's records are saved, or ""
	// if there is none.
	Bucket string
	// Segment identifies the file in Bucket that ends with the last record of this tree. The
	// records are saved in numbered files called segments.
	Segment int64
}

// OwnName is a checksum database name under which the cluster serves its own log, together with the
// newest tree head signed under that name.
type OwnName struct {
	Name string
	OwnHead
	Tree      tlog.Tree
	Retired   bool // an operator has retired the name
	Inherited bool // the name comes from the cluster that this one was restored or recovered from

	// Saved reports whether the bucket contains all records covered by the tree head. It can be
	// false while Bucket is set, if the bucket was assigned after the head was signed. In that
	// case, Segment is the number of the bucket's newest record file at the time of the assignment.
	Saved bool
}

// IsResuming reports whether a restored or recovered cluster still has to take over this checksum
// database. To do so, it reads back from the bucket any records that the original cluster signed
// and that its own log lacks. Until then, no other records are appended to the log.
func (n OwnName) IsResuming() bool { return n.Inherited && !n.Retired && n.Bucket != "" }

// Resuming returns the error for a request that cannot be served until the cluster has taken over
// the named checksum database. See [OwnName.IsResuming].
func Resuming(name string) error {
	return fmt.Errorf("this restored mirror has not yet taken over checksum database %s from its bucket; "+
		"see modmirror status: %w", name, ErrUnavailable)
}

// IsActive reports whether the cluster still signs tree heads under the name.
func (n OwnName) IsActive() bool { return !n.Retired && !n.Inherited }

// OwnState describes how far the cluster's own transparency log has advanced.
type OwnState struct {
	Cluster string
	Size    int64 // the number of records, signed or not
	// Behind is the number of catalog changes that have not yet been scanned for public versions to
	// append to the log.
	Behind int64
	// LegacyEnd is an ID above those of all legacy records. Those with an ID below Migrated have a
	// replacement that all clients accept, with an ID below ReplacementEnd.
	Migrated, LegacyEnd, ReplacementEnd int64
	// Refounded is when the cluster was last restored or recovered, or zero if it never was.
	Refounded time.Time
}
