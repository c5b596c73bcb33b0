package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/peer"
)

// A blob may be published only after a quorum of the voters has stored it. Sending it to them is
// called spreading. With three voters, for example, the voter that fetched a zip sends it to one
// other voter and waits for the ack. If that send fails or is slow, it also tries the third. All
// remaining nodes pull the blob after it is published.

// SpreadTargets returns the other voters in the order in which to send them a blob, and how many
// must store it for a quorum. This node counts towards the quorum if it is a voter. The arguments
// are the IDs of nodes where a client is waiting for the blob. Those nodes and their zones are
// preferred, since they would pull it anyway.
func (m *Members) SpreadTargets(waiting ...string) (targets []peer.Member, need int) {
	self := m.self().ID
	voters := m.voters()

	// If the catalog cannot be read, no voters are known. The result then asks for one ack but
	// offers no target, so the publication safely fails.
	need = len(voters)/2 + 1
	if voters[self] {
		need--
	}

	waitingZones := make(map[string]bool)
	for _, id := range waiting {
		if s, ok := m.Seen(id); ok {
			waitingZones[s.Zone] = true
		}
	}

	others := slices.DeleteFunc(m.neighbours(), func(o neighbour) bool { return !voters[o.ID] })
	isWaiting := func(o neighbour) bool { return slices.Contains(waiting, o.ID) }
	slices.SortStableFunc(others, func(a, b neighbour) int {
		return cmp.Or(
			cmp.Compare(lastIf(a.Zone != m.Zone), lastIf(b.Zone != m.Zone)),
			cmp.Compare(lastIf(!isWaiting(a)), lastIf(!isWaiting(b))),
			cmp.Compare(lastIf(!waitingZones[a.Zone]), lastIf(!waitingZones[b.Zone])),
		)
	})
	return spreadOrder(m.Zone, others), need
}

// spreadOrder sorts the voters that may receive a blob, nearest first. Each remote zone gets one
// copy before any gets a second. Slow and unreachable nodes follow. Last come the nodes whose
// latest status shows that they cannot store blobs. They are still worth trying: they may have
// freed disk space since, and if not, they refuse immediately.
func spreadOrder(zone string, nearest []neighbour) []peer.Member {
	// Lower ranks come first. Healthy voters in this zone have rank 0, and those of each other zone
	// have ranks 0, 1, 2 and so on, which are all below len(nearest).
	rank := make(map[string]int, len(nearest))
	copies := map[string]int{}
	for _, m := range nearest {
		switch {
		case !m.acceptsBlobs:
			rank[m.ID] = 2 * len(nearest)
		case !m.reachable || m.slow:
			rank[m.ID] = len(nearest)
		case m.Zone != zone:
			rank[m.ID] = copies[m.Zone]
			copies[m.Zone]++
		}
	}

	slices.SortStableFunc(nearest, func(a, b neighbour) int { return cmp.Compare(rank[a.ID], rank[b.ID]) })
	out := make([]peer.Member, len(nearest))
	for i, m := range nearest {
		out[i] = m.Member
	}
	return out
}

// Spreading tracks the upload of a blob to other voters. The caller must call either Wait or Cancel
// exactly once.
type Spreading struct {
	cancel context.CancelFunc
	acks   []artifact.Ack
	done   chan struct{} // closed when all sends have ended and acks and err are final
	err    error
}

// These constants determine when an upload is considered slow: after slowUploadTime, plus one
// second for every slowUploadRate bytes. The blob is then sent to an additional voter.
const (
	slowUploadTime = 3 * time.Second
	slowUploadRate = 16 << 20
)

// sendFunc sends a blob to one voter, and returns its ack.
type sendFunc func(context.Context, peer.Member) (artifact.Ack, error)

// spread copies a blob to a quorum. It starts with as many voters as needed, and adds the next one
// whenever a send fails or is slow. targets and need come from [Members.SpreadTargets].
func spread(ctx context.Context, ref artifact.Ref, targets []peer.Member, need int, send sendFunc) *Spreading {
	ctx, cancel := context.WithCancel(ctx)
	s := &Spreading{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(s.done)
		s.err = s.run(ctx, ref, targets, need, send)
	}()
	return s
}

// run sends the blob to the targets, in order, until s.acks has the needed number of acks.
func (s *Spreading) run(ctx context.Context, ref artifact.Ref, targets []peer.Member, need int, send sendFunc) error {
	all := &uploads{send: send, untried: targets, done: make(chan *upload)}
	defer all.stop() // the caller may close the blob once this function returns
	for range need {
		all.startNext(ctx)
	}

	slow := time.NewTicker(slowUploadTime + time.Duration(ref.Size/slowUploadRate)*time.Second)
	defer slow.Stop()

	var errs []error
	for len(s.acks) < need {
		if len(all.running) == 0 {
			if len(errs) == 0 {
				errs = append(errs, errors.New("no further voter is available"))
			}
			return fmt.Errorf("%v is stored on %d other voters, but the quorum needs %d: %w: %w",
				ref, len(s.acks), need, errors.Join(errs...), artifact.ErrUnavailable)
		}

		select {
		case u := <-all.done:
			all.remove(u)
			if u.err == nil {
				s.acks = append(s.acks, u.ack)
				continue
			}
			errs = append(errs, u.err)
			all.replace(ctx)
		case <-slow.C:
			all.dropUselessSpares(need - len(s.acks))
			all.startNext(ctx)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// Wait blocks until a quorum has the blob, and returns the acks. If too few voters store it, Wait
// returns their acks and an error that matches [artifact.ErrUnavailable].
func (s *Spreading) Wait(ctx context.Context) ([]artifact.Ack, error) {
	defer s.cancel()
	select {
	case <-s.done:
		return s.acks, s.err
	case <-ctx.Done():
		s.Cancel()
		return s.acks, context.Cause(ctx)
	}
}

// Cancel stops all sends, and returns when none of them reads the blob any more.
func (s *Spreading) Cancel() {
	s.cancel()
	<-s.done
}
