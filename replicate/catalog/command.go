package catalog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
)

// EntryFormat is the first byte of every Raft log entry. An entry carries one or more commands:
//
//	byte     format, 1
//	then, for each command: byte kind, uvarint length, body
//
// A body is a fixed sequence of fields; see each command's encode method. ParseEntry accepts only
// the canonical encoding, so nodes cannot interpret an entry differently. A node that cannot parse
// an entry stops rather than skip it.
const EntryFormat = 1

// Command is a change to the catalog, as carried by a Raft log entry. Each command has exactly one
// valid encoding.
type Command interface {
	// kind returns the number of the command's row in kinds.go.
	kind() byte
	// encode appends the body of the command to b.
	encode(b []byte) ([]byte, error)
	// apply makes the change. It must read only the catalog, so that all nodes get the same result.
	apply(tx Tx) (Result, error)
}

type (
	// PublishCommand adds the parts of a module version that are not committed yet.
	PublishCommand struct{ artifact.Publication }

	// LoggedCommand publishes a private version, and appends its record to the cluster's own log.
	LoggedCommand struct{ artifact.Publication }

	// ListingCommand replaces the stored copy of a module's upstream version list and @latest
	// response.
	ListingCommand struct{ artifact.Listing }

	// TrustCommand marks the checksum database with the given verifier key as trusted.
	TrustCommand struct{ Key string }

	// HeadCommand adds a signed tree head of a checksum database.
	HeadCommand struct {
		Database string
		Note     []byte
		Base     int64 // size of the committed head that Proof refers to, or 0 if there is none
		Proof    tlog.TreeProof
	}

	// ForkCommand adds the evidence that a checksum database signed two conflicting histories,
	// after which no new records are accepted from it.
	ForkCommand struct{ artifact.Fork }

	// AckForkCommand records that an operator has acknowledged a checksum database's forks, so that
	// new records are accepted from it again.
	AckForkCommand struct{ Database string }

	// ClusterCommand sets the ID of the cluster, which cannot change afterwards.
	ClusterCommand struct{ ID string }

	// RegisterCommand records in the node table that a node has started.
	RegisterCommand struct{ Peer }

	// ForgetCommand removes a node permanently.
	ForgetCommand struct{ ID string }

	// DemotionCommand sets or clears [Peer.Demoted], which keeps a node a non-voter until an
	// operator promotes it.
	DemotionCommand struct {
		ID      string
		Demoted bool
	}
)

func (PublishCommand) kind() byte  { return kindPublish }
func (LoggedCommand) kind() byte   { return kindLogged }
func (ListingCommand) kind() byte  { return kindListing }
func (TrustCommand) kind() byte    { return kindTrust }
func (HeadCommand) kind() byte     { return kindHead }
func (ForkCommand) kind() byte     { return kindFork }
func (AckForkCommand) kind() byte  { return kindAckFork }
func (ClusterCommand) kind() byte  { return kindCluster }
func (RegisterCommand) kind() byte { return kindRegister }
func (ForgetCommand) kind() byte   { return kindForget }
func (DemotionCommand) kind() byte { return kindDemotion }

func (c PublishCommand) apply(tx Tx) (Result, error) {
	return tx.applyPublish(c.Publication, neverDropped)
}

func (c LoggedCommand) apply(tx Tx) (Result, error)   { return tx.ownDB().applyLogged(c.Publication) }
func (c ListingCommand) apply(tx Tx) (Result, error)  { return tx.applyListing(c.Listing) }
func (c TrustCommand) apply(tx Tx) (Result, error)    { return tx.checksums().applyTrust(c.Key) }
func (c HeadCommand) apply(tx Tx) (Result, error)     { return tx.checksums().applyHead(c) }
func (c ForkCommand) apply(tx Tx) (Result, error)     { return tx.checksums().applyFork(c.Fork) }
func (c AckForkCommand) apply(tx Tx) (Result, error)  { return tx.checksums().applyAckFork(c.Database) }
func (c ClusterCommand) apply(tx Tx) (Result, error)  { return tx.applyCluster(c.ID) }
func (c RegisterCommand) apply(tx Tx) (Result, error) { return tx.applyRegister(c.Peer) }
func (c ForgetCommand) apply(tx Tx) (Result, error)   { return tx.applyForget(c.ID) }
func (c DemotionCommand) apply(tx Tx) (Result, error) { return tx.applyDemotion(c) }

func (c PublishCommand) encode(b []byte) ([]byte, error) { return appendPublication(b, c.Publication) }

func decodePublishCommand(d *codec.Decoder) Command { return PublishCommand{decodePublication(d)} }

func (c LoggedCommand) encode(b []byte) ([]byte, error) { return appendPublication(b, c.Publication) }

func decodeLoggedCommand(d *codec.Decoder) Command { return LoggedCommand{decodePublication(d)} }

func (c ListingCommand) encode(b []byte) ([]byte, error) { return appendListing(b, c.Listing) }

func decodeListingCommand(d *codec.Decoder) Command { return ListingCommand{decodeListing(d)} }

func (c TrustCommand) encode(b []byte) ([]byte, error) { return codec.AppendString(b, c.Key), nil }

func decodeTrustCommand(d *codec.Decoder) Command { return TrustCommand{Key: d.Text()} }

func (c HeadCommand) encode(b []byte) ([]byte, error) {
	if c.Base < 0 || len(c.Proof) > maxHashes {
		return nil, errors.New("tree head out of range")
	}

	b = codec.AppendString(b, c.Database)
	b = codec.AppendString(b, c.Note)
	b = binary.AppendUvarint(b, uint64(c.Base))
	return appendHashes(b, c.Proof), nil
}

func decodeHeadCommand(d *codec.Decoder) Command {
	return HeadCommand{Database: d.Text(), Note: bytes.Clone(d.Bytes()), Base: d.Int(), Proof: decodeHashes(d)}
}

func (c ForkCommand) encode(b []byte) ([]byte, error) { return appendFork(b, c.Fork) }

func decodeForkCommand(d *codec.Decoder) Command { return ForkCommand{decodeFork(d)} }

func (c AckForkCommand) encode(b []byte) ([]byte, error) {
	return codec.AppendString(b, c.Database), nil
}

func decodeAckForkCommand(d *codec.Decoder) Command { return AckForkCommand{Database: d.Text()} }

func (c ClusterCommand) encode(b []byte) ([]byte, error) { return codec.AppendString(b, c.ID), nil }

func decodeClusterCommand(d *codec.Decoder) Command { return ClusterCommand{ID: d.Text()} }

func (c RegisterCommand) encode(b []byte) ([]byte, error) {
	if c.Demoted || c.Starts > 1<<62 {
		return nil, errors.New("a registration cannot be held, or have more than 2^62 starts")
	}
	return appendPeer(codec.AppendString(b, c.ID), c.Peer), nil
}

func decodeRegisterCommand(d *codec.Decoder) Command {
	return RegisterCommand{decodePeer(d, d.Text())}
}

func (c ForgetCommand) encode(b []byte) ([]byte, error) { return codec.AppendString(b, c.ID), nil }

func decodeForgetCommand(d *codec.Decoder) Command { return ForgetCommand{ID: d.Text()} }

func (c DemotionCommand) encode(b []byte) ([]byte, error) {
	return appendFlag(codec.AppendString(b, c.ID), c.Demoted), nil
}

func decodeDemotionCommand(d *codec.Decoder) Command {
	return DemotionCommand{ID: d.Text(), Demoted: d.Flag()}
}

func appendPublication(b []byte, p artifact.Publication) ([]byte, error) {
	m, err := p.Manifest.AppendBinary(nil)
	if err != nil {
		return nil, err
	}

	b = codec.AppendString(b, m)
	b = codec.AppendOptional(b, p.Info)
	return codec.AppendOptional(b, p.Mod), nil
}

func decodePublication(d *codec.Decoder) (p artifact.Publication) {
	m := d.Bytes()
	p.Info, p.Mod = bytes.Clone(d.Optional()), bytes.Clone(d.Optional())
	if d.Err == nil {
		d.Err = p.Manifest.UnmarshalBinary(m)
	}
	return p
}

// NewPublishCommand returns the command that publishes p.
func NewPublishCommand(p artifact.Publication) Command {
	switch {
	case p.Head != nil:
		return PublishWithHeadCommand{p}
	case !p.Manifest.Record.IsOwn() || p.Manifest.Record.TreeSize != 0:
		return PublishCommand{p}
	case p.Upload != nil:
		return newUploadCommand(p)
	}
	return LoggedCommand{p}
}

// PublicationOf returns the publication in c, if it has one.
func PublicationOf(c Command) (p artifact.Publication, ok bool) {
	switch c := c.(type) {
	case PublishCommand:
		return c.Publication, true
	case PublishWithHeadCommand:
		return c.Publication, true
	case RepublishCommand:
		return c.Publication, true
	case UploadCommand:
		return c.Publication, true
	case LoggedCommand:
		return c.Publication, true
	}
	return p, false
}

// appendListing appends the canonical encoding of l, which is also what the catalog stores.
func appendListing(b []byte, l artifact.Listing) ([]byte, error) {
	b = codec.AppendString(b, l.Path)
	for _, t := range []time.Time{l.Listed, l.LatestAt} {
		var s int64
		if !t.IsZero() {
			s = t.Unix()
		}
		if s < 0 || !t.IsZero() && s == 0 {
			return nil, fmt.Errorf("listing of %s at %v: time out of range", l.Path, t)
		}
		b = binary.AppendUvarint(b, uint64(s))
	}
	return codec.AppendOptional(appendStrings(b, l.Versions), l.Latest), nil
}

func decodeListing(d *codec.Decoder) (l artifact.Listing) {
	l.Path = d.Text()
	for _, t := range []*time.Time{&l.Listed, &l.LatestAt} {
		if s := d.Int(); s != 0 {
			*t = time.Unix(s, 0).UTC()
		}
	}
	l.Versions = decodeStrings(d, math.MaxInt64, "versions")
	l.Latest = bytes.Clone(d.Optional())
	return l
}

// appendFork appends the canonical encoding of f, which is also what the catalog stores.
func appendFork(b []byte, f artifact.Fork) ([]byte, error) {
	if len(f.Proof) > maxHashes {
		return nil, fmt.Errorf("fork of %s: proof of %d hashes", f.Database, len(f.Proof))
	}
	b = codec.AppendString(b, f.Database)
	b = codec.AppendString(b, f.A)
	b = codec.AppendString(b, f.B)
	b = append(b, f.Derived[:]...)
	return appendHashes(b, f.Proof), nil
}

func decodeFork(d *codec.Decoder) (f artifact.Fork) {
	f.Database = d.Text()
	f.A, f.B = bytes.Clone(d.Bytes()), bytes.Clone(d.Bytes())
	f.Derived = decodeHash(d)
	f.Proof = decodeHashes(d)
	return f
}

// AppendCommand appends the kind, length and body of c.
func AppendCommand(b []byte, c Command) ([]byte, error) {
	body, err := c.encode(nil)
	if err != nil {
		return nil, err
	}
	return codec.AppendString(append(b, c.kind()), body), nil
}

// ParseEntry decodes a Raft log entry. It rejects any encoding other than the canonical one.
func ParseEntry(data []byte) ([]Command, error) {
	d := codec.Decoder{Rest: data}
	if f := d.Byte(); f != EntryFormat {
		return nil, UnknownFormat("the entry", f, EntryFormat)
	}

	// Re-encode the commands while parsing them. The entry is canonical only if the result is
	// identical to the input.
	reencoded := []byte{EntryFormat}
	var cmds []Command
	for len(d.Rest) > 0 && d.Err == nil {
		kind, body := d.Byte(), d.Bytes()
		if d.Err != nil {
			break
		}

		c, err := ParseCommand(kind, body)
		if err == nil {
			reencoded, err = AppendCommand(reencoded, c)
		}
		if err != nil {
			return nil, fmt.Errorf("command %d of the entry: %w", len(cmds), err)
		}
		cmds = append(cmds, c)
	}

	if err := d.End(); err != nil {
		return nil, err
	}
	if len(cmds) == 0 || !bytes.Equal(reencoded, data) {
		return nil, errors.New("entry is not in canonical form")
	}
	return cmds, nil
}

// ParseCommand decodes the body of a command.
func ParseCommand(kind byte, body []byte) (Command, error) {
	spec, ok := kinds[kind]
	if !ok {
		return nil, Newer("it is of kind", uint64(kind), uint64(newestKind))
	}

	d := codec.Decoder{Rest: body}
	c := spec.decode(&d)
	return c, d.End()
}
