package centre

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/task"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/remote/edge"
	"modmirror/replicate/peer"
)

const (
	// silentAfter is how long an edge may go without polling before it is reported as silent. A
	// healthy edge polls at least every 30 seconds.
	silentAfter = time.Minute
	// forgetAfter is how long an instance is remembered after its last poll. The most recently seen
	// instance of each token is kept indefinitely.
	forgetAfter = time.Hour
	// maxInstances limits how many edge instances are tracked per token.
	maxInstances = 1000

	gatherEvery   = time.Second
	gatherTimeout = time.Second
)

// Limits to which the values in an edge's report are clamped.
const (
	maxVersionLength = 40
	maxRequestCount  = 1 << 50
	maxLagSeconds    = 1 << 30
)

// lastPoll records the most recent report from an edge instance, and when it arrived. Name is the
// name of the edge's token.
type lastPoll struct {
	edge.Report
	Name string        `json:"name"`
	Age  time.Duration `json:"age"` // nodes exchange the age, because their clocks may differ
	at   time.Time
}

// roster holds the latest poll of each edge instance, received by this node or a peer. It is not
// persisted, because running edges poll again within seconds.
type roster struct {
	started    time.Time
	gathering  task.Semaphore // used as a cancelable mutex that guards gatheredAt
	gatheredAt time.Time

	mu sync.Mutex
	// byName is keyed by token name and then by instance ID. It is guarded by mu.
	byName map[string]map[string]lastPoll
}

func (r *roster) init() {
	r.started = time.Now()
	r.gathering = make(task.Semaphore, 1)
	r.byName = map[string]map[string]lastPoll{}
}

// update stores the report of an edge instance that uses the named token, unless the roster has a
// newer report from that instance.
func (r *roster) update(name string, report edge.Report, at time.Time) {
	report.Version = printable.Text(printable.Truncate(report.Version, maxVersionLength))
	for _, n := range []*int64{&report.Hits, &report.Misses} {
		*n = min(max(*n, 0), maxRequestCount)
	}
	for _, n := range []*int64{&report.Behind, &report.Backlog} {
		*n = min(max(*n, 0), maxLagSeconds)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	instances := r.byName[name]
	if instances == nil {
		instances = map[string]lastPoll{}
		r.byName[name] = instances
	}
	if last, known := instances[report.Instance]; known && at.Before(last.at) {
		return
	}
	instances[report.Instance] = lastPoll{Report: report, Name: name, at: at}

	if len(instances) > maxInstances {
		oldest := instances[report.Instance]
		for _, s := range instances {
			if s.at.Before(oldest.at) {
				oldest = s
			}
		}
		delete(instances, oldest.Instance)
	}
}

// instancesOf returns the latest poll of each instance that uses the named token. It drops entries
// older than forgetAfter, but always keeps the newest.
func (r *roster) instancesOf(name string) (all []lastPoll) {
	r.mu.Lock()
	defer r.mu.Unlock()

	var newest time.Time
	for _, s := range r.byName[name] {
		if s.at.After(newest) {
			newest = s.at
		}
	}

	for id, s := range r.byName[name] {
		s.Age = time.Since(s.at)
		if s.Age > forgetAfter && s.at.Before(newest) {
			delete(r.byName[name], id)
		} else {
			all = append(all, s)
		}
	}
	return all
}

// PeerSightings is the endpoint of [Server.Sightings].
var PeerSightings = api.Get[api.None, []lastPoll]("/v1/edges", api.ClusterToken)

// Sightings returns the latest known poll of each edge instance. Other nodes request it to complete
// their view of the edges.
func (s *Server) Sightings(r api.Request, _ api.None) ([]lastPoll, error) {
	tokens, err := s.edgeTokens(r.Context())
	all := []lastPoll{}
	for _, t := range tokens {
		all = append(all, s.roster.instancesOf(t.Name)...)
	}
	return all, err
}

// gather asks the other nodes which edges have polled them, and merges the results into the roster.
// It does so at most once per gatherEvery.
func (s *Server) gather(ctx context.Context) {
	r := &s.roster
	if !r.gathering.Acquire(ctx) {
		return
	}
	defer r.gathering.Release()

	if time.Since(r.gatheredAt) < gatherEvery {
		return
	}

	// Peers report ages, not times. Subtract them from the time before the request, so that a poll
	// never appears more recent than it was.
	asked := time.Now()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), gatherTimeout)
	defer cancel()
	for _, answer := range s.askPeers(ctx) {
		var all []lastPoll
		// If the response is unusable, the edges that poll that peer merely appear silent.
		_ = json.Unmarshal(answer, &all)
		for _, seen := range all {
			if ledger.IsInstance(seen.Instance) {
				r.update(seen.Name, seen.Report, asked.Add(-seen.Age))
			}
		}
	}
	r.gatheredAt = time.Now()
}

// maxSightings is the maximum size in bytes of a peer's [Server.Sightings] response.
const maxSightings = 16 << 20

// askPeers requests [Server.Sightings] from all other nodes and returns the response bodies. A body
// is empty if the request failed or the node is known to be down.
func (s *Server) askPeers(ctx context.Context) [][]byte {
	others := s.config.Members.Others()
	answers := make([][]byte, len(others))

	var g sync.WaitGroup
	for i, other := range others {
		if _, seen, ok := s.config.Members.LastStatus(other.ID); ok && !seen.Healthy {
			continue
		}
		g.Go(func() {
			q := peer.Request{Node: other.ID, Addr: other.Address, Method: PeerSightings.Method, Path: PeerSightings.Path}
			// Errors are ignored, because the edges of a failed node switch to other nodes.
			answers[i], _ = s.config.Link.Call(ctx, q, nil, maxSightings)
		})
	}
	g.Wait()
	return answers
}
