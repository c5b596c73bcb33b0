package server

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
	"modmirror/sumdb/own"
)

// operator implements the operator API routes that involve several components of a node.
type operator struct{ n *Node }

func serveHealth(w http.ResponseWriter, r *http.Request) error {
	mirror.SendText(w, r, "ok\n")
	return nil
}

func (o operator) serveStatus(w http.ResponseWriter, r *http.Request) error {
	return mirror.SendJSON(w, r, o.n.reporter.status(r.Context()))
}

// status serves the same data as /status on the internal port, for local commands that have no
// login for the client port.
func (o operator) status(r api.Request) (any, error) {
	b, err := json.MarshalIndent(o.n.reporter.status(r.Context()), "", "\t")
	return append(b, '\n'), err
}

// prove serves the same data as /prove on the internal port, for local commands.
func (o operator) prove(r api.Request) (any, error) {
	escapedPath, escapedVersion, _ := strings.Cut(r.PathValue("version"), "@")
	path, pathErr := module.UnescapePath(escapedPath)
	version, err := module.UnescapeVersion(escapedVersion)
	if err := cmp.Or(pathErr, err); err != nil {
		return nil, fmt.Errorf("%v: %w", err, artifact.ErrBadRequest)
	}
	return o.n.prove(r.Context(), module.Version{Path: path, Version: version})
}

func (o operator) cluster(r api.Request) (any, error) {
	return o.n.cluster.Observer.View(r.Context()), nil
}

// sightings tells another node which edges have polled this one.
func (o operator) sightings(r api.Request) (any, error) { return o.n.edges.Sightings(r.Context()) }

// awaitCurrent succeeds once the catalog has all changes that were committed before the request.
func (o operator) awaitCurrent(r api.Request) (any, error) {
	return []byte{}, o.n.cluster.Raft.Sync(r.Context())
}

func (o operator) scrubReport(r api.Request) (any, error) {
	report := api.ScrubReport{ScrubReport: o.n.mirror.Fetcher().Syncer.Report()}
	if o.n.backup.writes() {
		report.Bucket = o.n.backup.maintainer.Status(r.Context())
	}
	return report, nil
}

// catalogHandler streams the catalog to one backup at a time, because bbolt cannot reuse freed
// pages during a transfer. The receiver detects an interrupted transfer by its missing trailer.
func (o operator) catalogHandler() http.Handler {
	sending := make(task.Semaphore, 1)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !sending.TryAcquire() {
			cluster.SendError(w,
				fmt.Errorf("another backup receives the catalog of this node: ask again later, or another node: %w",
					artifact.ErrUnavailable))
			return
		}
		defer sending.Release()

		seq, _ := o.n.replica.Catalog.Root()
		o.n.eraser.BackupStarts(seq)
		defer o.n.eraser.BackupReads()

		out := &countingWriter{ResponseWriter: w}
		err := o.n.replica.Catalog.Send(r.Context(), out)
		switch {
		case err == nil:
		case out.n == 0:
			cluster.SendError(w, err)
		default:
			if !errors.Is(err, r.Context().Err()) {
				o.n.log.Warn("the catalog is sent to a backup in part", "to", r.RemoteAddr, "bytes", out.n, "err", err)
			}
			panic(http.ErrAbortHandler)
		}
	})
}

type countingWriter struct {
	http.ResponseWriter
	n int64
}

func (c *countingWriter) Write(p []byte) (int, error) {
	n, err := c.ResponseWriter.Write(p)
	c.n += int64(n)
	return n, err
}

func (o operator) collectGarbage(r api.Request) (any, error) {
	var q api.GCRequest
	if err := cluster.ReadJSON(r.Request, 1<<10, &q); err != nil {
		return nil, fmt.Errorf("%v: %w", err, artifact.ErrBadRequest)
	}
	if !q.DryRun {
		o.n.log.Info("an operator has garbage collected", "from", r.RemoteAddr, "by", r.Caller.Name)
	}
	return o.n.mirror.Fetcher().Garbage.Collect(r.Context(), q.DryRun)
}

func (o operator) scrub(r api.Request) (any, error) {
	var q api.ScrubRequest
	if err := cluster.ReadJSON(r.Request, 4<<10, &q); err != nil {
		return nil, fmt.Errorf("%v: %w", err, artifact.ErrBadRequest)
	}
	if q.Speed < 0 {
		return nil, fmt.Errorf("the speed of a scrub cannot be negative (%d): %w", q.Speed, artifact.ErrBadRequest)
	}

	o.n.log.Info("an operator asks for a scrub",
		"speed", q.Speed, "stop", q.Stop, "from", r.RemoteAddr, "by", r.Caller.Name)
	if o.n.backup.writes() {
		o.n.backup.maintainer.AskScrub(!q.Stop)
	}
	if q.Stop {
		o.n.mirror.Fetcher().Syncer.Scrubber().Stop()
		return api.ScrubStarted{}, nil
	}
	return api.ScrubStarted{Asked: o.n.mirror.Fetcher().Syncer.Scrubber().Start(q.Speed)}, nil
}

func (o operator) audit(r api.Request) (any, error) {
	all, err := o.n.replica.Catalog.Audits(r.Context())
	if all == nil {
		all = []catalog.Audit{}
	}
	return all, err
}

func (o operator) ackFork(r api.Request) (any, error) {
	var q api.AckForkRequest
	if err := cluster.ReadJSON(r.Request, 4<<10, &q); err != nil {
		return nil, err
	}
	evidence, err := api.AckFork(r.Context(), o.n.replica, q.Database)
	if err == nil {
		o.n.log.Info("an operator acknowledged a fork", "database", q.Database, "from", r.RemoteAddr)
	}
	return evidence, err
}

// retire stops the own checksum database from signing under one of its names.
func (o operator) retire(r api.Request) (any, error) {
	var q api.RetireRequest
	if err := cluster.ReadJSON(r.Request, 4<<10, &q); err != nil {
		return nil, err
	}

	ctx := r.Context()
	// Catch up first: if another name was just retired, this may be the last active one.
	if err := o.n.cluster.Raft.Sync(ctx); err != nil {
		return nil, err
	}
	st, err := o.n.own.db.Status(ctx)
	if err != nil {
		return nil, err
	}
	if st == nil {
		return nil, errors.New("this mirror has no own checksum database")
	}

	var plan api.Retirement
	for _, name := range st.Names {
		if name.Name == q.Name && name.State != own.Unused {
			plan.Name = name
		} else if name.State == own.Active {
			plan.Next = name.Key
		}
	}

	switch {
	case plan.Name.Name == "":
		return nil, fmt.Errorf("the own checksum database was never signed as %.200q; modmirror status lists its names",
			q.Name)
	case plan.Name.State == own.Active && plan.Next == "" && !q.Force:
		return nil, fmt.Errorf("%s is the only active name, so its clients would get no new versions; add another key first (modmirror sumdb key), or use --force",
			q.Name)
	case q.DryRun:
		return plan, nil
	}

	o.n.log.Info("an operator retires a name of the own checksum database", "name", q.Name, "from", r.RemoteAddr)
	return plan, o.n.replica.Own.Retire(ctx, q.Name, q.By)
}

// changeMembers handles a request to change the cluster's membership. If this node is not the
// leader, it forwards the request.
func (o operator) changeMembers(r api.Request) (any, error) {
	b, err := cluster.ReadBody(r.Request, 4<<10)
	if err != nil {
		return nil, err
	}
	var c api.MemberChange
	if err := json.Unmarshal(b, &c); err != nil {
		return nil, fmt.Errorf("%v: %w", err, artifact.ErrMalformed)
	}

	ctx, replica := r.Context(), o.n.replica
	if answer, done, err := o.forward(r.Request, b); done {
		return answer, err
	}

	o.n.log.Info("an operator changes the members", "change", c.Verb, "node", c.ID, "from", r.RemoteAddr)
	switch c.Verb {
	case "promote":
		err = replica.Membership.Promote(ctx, c.ID)
	case "demote":
		err = replica.Membership.Demote(ctx, c.ID)
	case "remove":
		err = replica.Membership.Remove(ctx, c.ID)
		if err == nil {
			o.n.membership.link.Drop(c.ID)
		}
	case "transfer":
		err = replica.Handover.Transfer(ctx, c.ID)
		if err == nil {
			o.n.members.PinLeader()
		}
	default:
		err = fmt.Errorf("unknown verb %q; want promote, demote, remove or transfer: %w", c.Verb, artifact.ErrMalformed)
	}
	return []byte("done\n"), err
}

// forward sends a membership change to the leader. If this node is the leader, it returns with done
// set to false, and the caller must apply the change. If no leader responds, it retries long enough
// for an election to finish.
func (o operator) forward(r *http.Request, body []byte) (answer any, done bool, err error) {
	ctx, cancel := context.WithTimeout(r.Context(), client.Timeout/2)
	defer cancel()
	for {
		why := o.n.membership.checkLeader()
		if why == nil {
			return nil, false, nil
		}

		notLeader, _ := errors.AsType[*peer.NotLeader](why)
		if notLeader.Leader.Address == "" || r.Header.Get(forwardedHeader) != "" {
			err = fmt.Errorf("%w: %w", why, artifact.ErrNoQuorum)
		} else {
			var answered bool
			answer, answered, err = o.forwardTo(ctx, notLeader.Leader, body)
			if answered {
				return answer, true, err
			}
		}

		hopeless := o.n.replica.CutOff() != nil || o.n.cluster.QuorumLoss().Own
		if hopeless || !artifact.Sleep(ctx, 250*time.Millisecond) {
			return nil, true, err
		}
	}
}

// forwardedHeader marks a forwarded change, which must not be forwarded again.
const forwardedHeader = "Modmirror-Passed"

// forwardTo sends a change to one node. answered is false if that node did not answer.
func (o operator) forwardTo(ctx context.Context, m peer.Member, body []byte) (answer any, answered bool, err error) {
	ctx, cancel := o.n.members.WhileLeader(ctx, m.ID)
	defer cancel()
	resp, err := o.n.membership.link.Do(ctx, peer.Request{Node: m.ID, Addr: m.Address, Method: http.MethodPost, Path: "/v1/members",
		Header: http.Header{forwardedHeader: {"1"}}, Body: bytes.NewReader(body), Size: int64(len(body))})
	if err != nil {
		return nil, false, fmt.Errorf("the leader: %w: %w", err, artifact.ErrUnavailable)
	}
	return cluster.ReadAnswer(resp)
}
