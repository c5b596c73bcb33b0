package own

import (
	"context"
	"sync/atomic"
)

// Status describes the cluster's own checksum database, as seen by one node.
type Status struct {
	GOSUMDB string       `json:"gosumdb"` // the setting for new clients; empty if no database is active
	Records int64        `json:"records"`
	Behind  int64        `json:"behind"` // number of catalog changes not yet appended to the log
	Names   []NameStatus `json:"names"`

	Migration *Migration `json:"migration,omitempty"` // nil once all legacy records have a signed replacement
}

// Values of [NameStatus.State].
const (
	Unused    = "new"       // this node has a key for the database, but nothing is signed yet
	Active    = "active"    // new heads are being signed
	Inherited = "inherited" // the cluster was restored or recovered, and has not resumed signing
	Retired   = "retired"   // an operator has stopped signing permanently
)

// NameStatus is the status of one database name under which the cluster's own log is signed.
type NameStatus struct {
	Name    string `json:"name"`
	Key     string `json:"key"`
	State   string `json:"state"`
	Signed  int64  `json:"signed"` // number of records covered by the newest signed head
	HasKey  bool   `json:"hasKey"` // whether this node has the signing key
	Problem string `json:"problem,omitempty"`
	Lookups int64  `json:"lookups"` // number of lookups on this node since it started

	// Lost is the size of a signed tree head that this node has seen but that the log does not
	// contain, for example because a data directory was rolled back. Clients with that head see a
	// fork. Lost is 0 if there is no such head, or if the database is not active.
	Lost int64 `json:"lost,omitempty"`

	Witnesses []string `json:"witnesses,omitempty"`
	InBucket  bool     `json:"inBucket,omitempty"` // records are saved to the bucket, so signing survives a restore

	// The remaining fields are set only by [Monitor.Status].
	Stalled bool   `json:"stalled,omitempty"` // whether an active database is failing to sign new records
	Advice  string `json:"advice,omitempty"`  // instructions for the operator and the clients
}

// Status returns the state of the database as seen by this node. It returns nil if the log was
// never signed and this node has no key.
func (db *DB) Status(ctx context.Context) (*Status, error) {
	all, err := db.names(ctx)
	if err != nil || len(all.list)+len(db.signers()) == 0 {
		return nil, err
	}
	st, err := db.config.Catalog.State(ctx)
	if err != nil {
		return nil, err
	}

	out := &Status{Records: st.Size, Behind: st.Behind, Migration: db.migration(ctx, st, all.current())}
	if n := all.current(); n != nil {
		out.GOSUMDB = n.Key
	}

	for _, n := range all.list {
		state := Active
		if n.Retired {
			state = Retired
		} else if n.Inherited {
			state = Inherited
		}
		out.Names = append(out.Names, NameStatus{
			Name:      n.Name,
			Key:       n.Key,
			State:     state,
			Signed:    n.Tree.N,
			Witnesses: n.Witnesses,
			InBucket:  n.Bucket != "" || db.isResuming(ctx, n.Name),
		})
	}

	for _, s := range db.signers() {
		if all.find(s.key.Name) == nil {
			out.Names = append(out.Names, NameStatus{Name: s.key.Name, Key: s.key.Verifier, State: Unused})
		}
	}

	for i := range out.Names {
		n := &out.Names[i]
		n.Lookups = db.lookupsOf(n.Name).Load()
		if s := db.signer(n.Name); s != nil {
			n.HasKey = s.key.Verifier == n.Key
			if err := s.problem.Load(); err != nil {
				n.Problem = (*err).Error()
			}
			if tree := s.lostHead.Load(); tree != nil && n.State == Active {
				n.Lost = tree.N
			}
		}
	}
	return out, nil
}

func (db *DB) lookupsOf(name string) *atomic.Int64 {
	n, ok := db.lookups.Load(name)
	if !ok {
		n, _ = db.lookups.LoadOrStore(name, new(atomic.Int64))
	}
	return n.(*atomic.Int64)
}
