package cluster

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
	"modmirror/replicate/peer"
)

// uploads holds the sends of one [Spreading].
type uploads struct {
	send    sendFunc
	untried []peer.Member
	dropped []peer.Member // tried again only after another send has failed
	running []*upload     // oldest first
	done    chan *upload  // gets each send that ends by itself
	all     sync.WaitGroup
}

// upload is the send to one voter.
type upload struct {
	to     peer.Member
	began  time.Time
	ctx    context.Context // has the progress
	cancel context.CancelFunc

	ack artifact.Ack
	err error
}

func (u *upload) sent() int64 { return stall.Latest(u.ctx).Bytes }

// startNext starts a send to the next voter, if there is one.
func (s *uploads) startNext(ctx context.Context) {
	if len(s.untried) == 0 {
		return
	}

	u := &upload{to: s.untried[0], began: time.Now()}
	u.ctx, u.cancel = context.WithCancel(stall.Track(ctx))
	s.untried, s.running = s.untried[1:], append(s.running, u)

	s.all.Go(func() {
		u.ack, u.err = s.send(u.ctx, u.to)
		if u.ctx.Err() != nil {
			return
		}
		select {
		case s.done <- u:
		case <-u.ctx.Done():
		}
	})
}

// replace starts a send in place of one that has failed.
func (s *uploads) replace(ctx context.Context) {
	s.untried, s.dropped = append(s.untried, s.dropped...), nil
	s.startNext(ctx)
}

// dropUselessSpares ends each spare send that is slow too, and not far ahead of the needed ones. This
// node's own link is then probably the limit, and sharing it would double the time to the commit.
func (s *uploads) dropUselessSpares(need int) {
	if len(s.running) <= need {
		return
	}

	slowest := slices.MinFunc(s.running[:need], func(a, b *upload) int { return cmp.Compare(a.sent(), b.sent()) })
	if time.Since(stall.Latest(slowest.ctx).At) > slowUploadTime {
		return // it may have stalled
	}

	for _, u := range slices.Clone(s.running[need:]) {
		sent := u.sent()
		if sent > 0 && sent < 2*slowest.sent() && stall.IsSlow(sent, time.Since(u.began)) {
			s.remove(u)
			s.dropped = append(s.dropped, u.to)
		}
	}
}

func (s *uploads) remove(u *upload) {
	u.cancel()
	s.running = slices.DeleteFunc(s.running, func(other *upload) bool { return other == u })
}

// stop ends all sends, and waits for them.
func (s *uploads) stop() {
	for _, u := range s.running {
		u.cancel()
	}
	s.all.Wait()
}
