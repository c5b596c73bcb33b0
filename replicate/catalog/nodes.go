package catalog

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
)

// Peer describes a node that has registered with the cluster.
type Peer struct {
	ID      string `json:"id"`   // permanent; created with the data directory
	Name    string `json:"name"` // for display; unique in the cluster
	Address string `json:"address"`
	Zone    string `json:"zone"`
	Role    string `json:"role"` // RoleVoter or RoleReplica
	Version string `json:"version"`
	Boot    string `json:"boot"` // random ID of the current boot
	// Starts is incremented each time the node starts. It helps detect a node that runs on an
	// outdated copy of a data directory.
	Starts uint64 `json:"starts"`
	// Demoted is true if the node must remain a non-voter until an operator promotes
	// it.
	Demoted bool `json:"held"`
	Level   int  `json:"level,omitempty"` // the highest feature level that the node supports; 0 means 1

	// EarlierBoots is a comma-separated list of the node's previous Boot values, or "" if they are
	// unknown. It is not stored in the catalog.
	EarlierBoots string `json:"-"`

	Member bool `json:"member"` // the node is in the Raft configuration
	Voter  bool `json:"voter"`
	// Leader is true if the local node believes this peer to be the Raft leader.
	Leader bool `json:"leader"`
}

// Roles of a node.
const (
	RoleVoter   = "voter"   // becomes a voter when one is needed and it holds every blob
	RoleReplica = "replica" // never becomes a voter automatically
)

// These errors, like [ErrTooOld], mean that the cluster permanently rejects a node. Each matches
// [ErrInvalid].
var (
	ErrRemoved = artifact.WithText(ErrInvalid, "the node was removed from the cluster")
	ErrClone   = artifact.WithText(ErrInvalid,
		"the data directory is a copy or an old image of one that started later")
	ErrNameTaken = artifact.WithText(ErrInvalid, "the name belongs to another data directory")
)

// Rows of the node table in bucketConfig:
//
//	node/<id>  byte 1, uvarint starts, byte demoted, strings name, address, zone, role,
//	           version (see levelSeparator), boot
//	gone/<id>  byte 1: the node was removed, and its id can never be reused
const (
	nodePrefix        = "node/"
	removedNodePrefix = "gone/"
	rowFormat         = 1
)

func appendPeer(b []byte, p Peer) []byte {
	b = append(b, rowFormat)
	b = binary.AppendUvarint(b, p.Starts)
	b = appendFlag(b, p.Demoted)
	for _, f := range []string{p.Name, p.Address, p.Zone, p.Role, p.versionWithLevel(), p.Boot} {
		b = codec.AppendString(b, f)
	}
	return b
}

func decodePeer(d *codec.Decoder, id string) (p Peer) {
	if f := d.Byte(); f != rowFormat {
		d.Err = cmp.Or(d.Err, UnknownFormat("a row of the node table", f, rowFormat))
	}

	p.ID = id
	p.Starts = uint64(d.Int())
	p.Demoted = d.Flag()
	for _, f := range []*string{&p.Name, &p.Address, &p.Zone, &p.Role, &p.Version, &p.Boot} {
		*f = d.Text()
	}
	p.setVersionWithLevel(p.Version)
	return p
}

func parsePeer(k, v []byte) (Peer, error) {
	d := codec.Decoder{Rest: v}
	p := decodePeer(&d, strings.TrimPrefix(string(k), nodePrefix))
	if err := d.End(); err != nil {
		return Peer{}, err
	}
	if !bytes.Equal(appendPeer(nil, p), v) {
		return Peer{}, errors.New("not in canonical form")
	}
	return p, p.Check()
}

// Check returns an error if p is malformed.
func (p Peer) Check() error {
	if !validName(p.ID) || strings.ContainsAny(p.ID, "@/") {
		return fmt.Errorf("malformed id %.100q of a node: %w", p.ID, ErrInvalid)
	}
	validStarts := p.Starts > 0 && p.Starts <= 1<<62
	if !validName(p.Name) || !validName(p.Boot) || !validStarts {
		return fmt.Errorf("node %s has the malformed name %.100q, boot %.100q or starts %d: %w",
			p.ID, p.Name, p.Boot, p.Starts, ErrInvalid)
	}
	if p.Role != RoleVoter && p.Role != RoleReplica {
		return fmt.Errorf("node %s has the unknown role %.100q: %w", p.ID, p.Role, ErrInvalid)
	}

	for _, f := range []string{p.Address, p.Zone, p.versionWithLevel()} {
		if f != "" && !validName(f) || strings.Contains(p.Version, levelSeparator) {
			return fmt.Errorf("node %s has the malformed address, zone or version %.100q: %w",
				p.ID, f, ErrInvalid)
		}
	}
	return nil
}

// Peer looks up the node with the given ID in the node table.
func (s nodeTable) Peer(id string) (p Peer, ok bool, err error) {
	k := []byte(nodePrefix + id)
	v := s.bucket(bucketConfig).Get(k)
	if v == nil {
		return p, false, nil
	}
	if p, err = parsePeer(k, v); err != nil {
		return p, false, damaged(err, "catalog row cfg %q", k)
	}
	return p, true, nil
}

// Peers returns the node table, sorted by ID.
func (s nodeTable) Peers() ([]Peer, error) { return configRows(s.rows, nodePrefix, parsePeer) }

// Gone reports whether a node was removed.
func (s nodeTable) Gone(id string) bool {
	return s.bucket(bucketConfig).Get([]byte(removedNodePrefix+id)) != nil
}

// CheckPeer checks against the node table whether p may be a member of this cluster. If not,
// refusalErr gives the reason. err reports a failure to read the table.
func (s nodeTable) CheckPeer(p Peer) (refusalErr, err error) {
	if refusalErr := p.Check(); refusalErr != nil {
		return refusalErr, nil
	}
	if s.Gone(p.ID) {
		return fmt.Errorf("node %s (%s): %w; to use its machine again, run modmirror cluster reset --keep-blobs and start it with --join",
			p.Name, p.ID, ErrRemoved), nil
	}
	if level := s.Level(); p.supportedLevel() < level {
		return fmt.Errorf("node %s (%s, %s) supports level %d, and the cluster is at level %d: %w; start the version that ran there before, or a later one (docs/upgrade.md)",
			p.Name, p.ID, cmp.Or(p.Version, "of unknown version"), p.supportedLevel(), level, ErrTooOld), nil
	}

	old, ok, err := s.Peer(p.ID)
	if err != nil {
		return nil, err
	}
	superseded := p.Starts < old.Starts || p.Starts == old.Starts && p.Boot != old.Boot
	if ok && superseded {
		return fmt.Errorf("node %s (%s), start %d: %w (start %d, last at %s); stop the copy, or if its disk was restored from a backup: modmirror cluster remove %s, then start with an empty data directory",
			p.Name, p.ID, p.Starts, ErrClone, old.Starts, old.Address, old.Name), nil
	}

	all, err := s.Peers()
	if err != nil {
		return nil, err
	}
	for _, other := range all {
		if other.Name == p.Name && other.ID != p.ID {
			return fmt.Errorf("the name %s: %w (node %s, last at %s); choose another name, or if its disk is lost: modmirror cluster remove %s",
				p.Name, ErrNameTaken, other.ID, other.Address, p.Name), nil
		}
	}
	return nil, nil
}

// applyRegister adds or updates a node's entry when the node starts. If the same data directory
// registers more than once, the most recent start takes precedence.
func (s nodeTable) applyRegister(p Peer) (Result, error) {
	refusalErr, err := s.CheckPeer(p)
	if refusalErr != nil || err != nil {
		return Result{Err: refusalErr}, err
	}

	old, _, err := s.Peer(p.ID)
	if err != nil {
		return Result{}, err
	}
	p.Demoted = old.Demoted
	return Result{Peers: true}, s.bucket(bucketConfig).Put([]byte(nodePrefix+p.ID), appendPeer(nil, p))
}

// applyForget frees a node's name, and bans its ID permanently.
func (s nodeTable) applyForget(id string) (Result, error) {
	if !validName(id) {
		return invalid("malformed id %.100q of a node", id), nil
	}
	b := s.bucket(bucketConfig)
	return Result{Peers: true}, errors.Join(
		b.Delete([]byte(nodePrefix+id)),
		b.Put([]byte(removedNodePrefix+id), []byte{rowFormat}))
}

func (s nodeTable) applyDemotion(c DemotionCommand) (Result, error) {
	p, ok, err := s.Peer(c.ID)
	if err != nil || !ok || p.Demoted == c.Demoted {
		// An unregistered node can be ignored, because it is never promoted to voter anyway.
		return Result{}, err
	}
	p.Demoted = c.Demoted
	return Result{Peers: true}, s.bucket(bucketConfig).Put([]byte(nodePrefix+c.ID), appendPeer(nil, p))
}

// Check returns an error if p may not connect to this node. The error matches [ErrRemoved],
// [ErrClone], [ErrNameTaken] or [ErrTooOld].
func (c *Reader) Check(p Peer) error {
	var refusalErr error
	err := c.View(func(tx Tx) (err error) {
		refusalErr, err = tx.CheckPeer(p)
		if refusalErr != nil || err != nil {
			return err
		}

		old, ok, err := tx.Peer(p.ID)
		if ok && !p.isLaterBootOf(old) {
			refusalErr = fmt.Errorf("node %s (%s), start %d: %w: start %d, last at %s, is not in this directory's history",
				p.Name, p.ID, p.Starts, ErrClone, old.Starts, old.Address)
		}
		return err
	})
	return errors.Join(refusalErr, err)
}

// isLaterBootOf reports whether p could be a later boot of the same data directory as old, the
// node's registered entry. Either p.EarlierBoots must include the registered boot, or that boot
// must be too old to be listed.
func (p Peer) isLaterBootOf(old Peer) bool {
	if p.EarlierBoots == "" || p.Boot == old.Boot {
		return true
	}
	boots := strings.Split(p.EarlierBoots, ",")
	return slices.Contains(boots, old.Boot) || old.Starts+uint64(len(boots)) < p.Starts
}

// keyRebalance is the key in bucketConfig that stores the node ID from a pending
// [RebalanceCommand].
var keyRebalance = []byte("rebalance")

// RebalanceCommand records which node is to become a voter while voters are rebalanced across
// zones. An empty To ends the rebalancing.
type RebalanceCommand struct{ To string }

func (RebalanceCommand) kind() byte { return kindRebalance }

func (c RebalanceCommand) apply(tx Tx) (Result, error) { return tx.applyRebalance(c.To) }

func (c RebalanceCommand) encode(b []byte) ([]byte, error) {
	return codec.AppendString(b, c.To), nil
}

func decodeRebalanceCommand(d *codec.Decoder) Command { return RebalanceCommand{To: d.Text()} }

// Rebalancing returns the ID of the node that is to become a voter while voters are rebalanced
// across zones, or "" if no rebalancing is in progress.
func (s nodeTable) Rebalancing() string { return string(s.bucket(bucketConfig).Get(keyRebalance)) }

func (s nodeTable) applyRebalance(to string) (Result, error) {
	b := s.bucket(bucketConfig)
	if to == "" {
		return Result{}, b.Delete(keyRebalance)
	}
	if _, ok, err := s.Peer(to); err != nil || !ok {
		return invalid("cannot move a vote to the unknown node %.100q", to), err
	}
	return Result{}, b.Put(keyRebalance, []byte(to))
}
