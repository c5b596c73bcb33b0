package history

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// The test takes every short sequence of accidents, changes and decisions. After each step, all
// running clusters look at each other and at their bucket. The test plays the disks, the network and
// the bucket, and a site learns of them only through [Next].
func TestAllShortSequencesKeepThePromises(t *testing.T) {
	depth := 5
	if testing.Short() {
		depth = 4
	}

	for _, tt := range []struct {
		name  string
		world world
		depth int
		steps []string // beyond those of each world
	}{
		{"no bucket", world{}, depth, nil},
		{"bucket", world{Bucket: new(firstData())}, depth, nil},
		{"bucket of an older release", world{Bucket: new(firstData()), IsOldBucket: true}, depth - 1, nil},
		{"rare faults", world{Bucket: new(firstData()), HasFaults: true}, depth - 1, []string{"damage", "empty", "move", "refuse"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := &tt.world
			w.copy(firstData(), false)
			w.look()

			e := explorer{t: t, visited: map[string]int{}, kinds: map[string]bool{}}
			e.explore(w, nil, tt.depth)

			want := append(tt.steps, "boot", "clone", "crash", "decide", "lose", "recover", "rejoin", "restore", "revoke", "upload")
			slices.Sort(want)
			if got := slices.Sorted(maps.Keys(e.kinds)); !slices.Equal(got, want) {
				t.Errorf("steps taken = %q, want %q", got, want)
			}
		})
	}
}

type explorer struct {
	t       *testing.T
	visited map[string]int // the greatest depth that was left at each world
	kinds   map[string]bool
}

func (e *explorer) explore(w *world, path []string, depth int) {
	saved := w.save()
	if depth <= e.visited[saved] {
		return
	}
	e.visited[saved] = depth

	for _, s := range w.steps() {
		next, path := w.clone(), append(slices.Clip(path), s.name)
		kind, _, _ := strings.Cut(s.name, " ")
		e.kinds[kind] = true

		s.take(next)
		next.look()
		err := next.check()
		if err == nil && next.HasFaults && kind != "decide" && kind != "rejoin" {
			err = next.checkRemembers(w)
		}
		if err != nil {
			e.t.Fatalf("after %s: %v", strings.Join(path, ", "), err)
		}
		if depth > 1 {
			e.explore(next, path, depth-1)
		}
	}
}

// world is a mirror with all its copies.
type world struct {
	Sites  []site
	Bucket *data // nil if the mirror has none
	Writer int   // the site that wrote to the bucket last

	IsOldBucket          bool // it lists no revoked tokens, until another site takes it
	HasFaults            bool
	IsDamaged, IsEmptied bool // the bucket, until the next backup
}

const prefix = "s3://prod"

// data is the catalog of a cluster.
type data struct {
	State
	Audit []string
}

// site is a set of machines that run one history.
type site struct {
	data
	Address   string
	Runs      bool
	IsGone    bool       // its machines have joined another site
	IsRefused bool       // its cluster has told it so, and it has had no quorum since
	Occupies  []occupant // its nodes at the addresses of other sites
	Denied    bool       // the bucket has a refusal for it
	Adopted   []string   // the tokens whose revocation it has taken from the bucket

	Leader Facts
}

type occupant struct{ Address, ResetFrom string }

const maxSites = 3

func firstData() data {
	return data{Audit: []string{"founded"}, State: State{
		Cluster: "A", Index: 1,
		Tokens:  map[string]Token{"t0": newToken("t0"), "t1": newToken("t1"), "t2": newToken("t2")},
		Revoked: map[string]bool{}, Uploads: map[string]string{},
	}}
}

func newToken(name string) Token { return Token{Hash: name, ID: name, Name: name} }

func (w *world) save() string {
	data, _ := json.Marshal(w)
	return string(data)
}

// clone shares the maps and slices, which the steps replace and never change.
func (w *world) clone() *world {
	next := *w
	next.Sites = slices.Clone(w.Sites)
	return &next
}

func (s *site) observe(events ...Event) {
	for _, e := range events {
		s.Leader = Next(s.Leader, e)
	}
}

func (s *site) poll() Polled { return Polled{NoQuorum: s.NoQuorum} }

func (s *site) stop() {
	s.Runs = false
	s.observe(Started{Seen: s.Leader.Seen, Refused: s.Leader.Refused})
}

func (s *site) commit() {
	s.Index++
	s.Audit = append(slices.Clip(s.Audit), fmt.Sprint(s.Address, "/", s.Index))
	s.observe(Applied{s.State})
}

func (s *site) revoke(name string) {
	s.Tokens, s.Revoked = maps.Clone(s.Tokens), maps.Clone(s.Revoked)
	delete(s.Tokens, name)
	s.Revoked[name] = true
	s.commit()
}

func (s *site) reject(cluster string) {
	s.Rejected = append(slices.Clip(s.Rejected), cluster)
	s.commit()
}

// accepts reports whether the site would let a token in.
func (s *site) accepts(v Verdict, name string) bool {
	_, has := s.Tokens[name]
	return has && !v.Outdated && !slices.ContainsFunc(v.Refuse.Tokens, func(t Token) bool { return t.Name == name })
}

type step struct {
	name string
	take func(*world)
}

func (w *world) steps() (all []step) {
	add := func(take func(*world), format string, args ...any) {
		all = append(all, step{fmt.Sprintf(format, args...), take})
	}
	if len(w.Sites) < maxSites {
		add(func(w *world) { w.copy(firstData(), true) }, "restore the first backup")
		add(func(w *world) { w.copy(w.Sites[0].data, true) }, "recover 0")
		add(func(w *world) { w.copy(w.Sites[0].data, false) }, "clone 0")
	}
	if w.HasFaults {
		all = append(all, w.faults()...)
	}

	for i, s := range w.Sites {
		switch {
		case s.IsGone:
			continue
		case !s.Runs || s.NoQuorum:
			add(func(w *world) { w.Sites[i].boot() }, "boot %d", i)
			continue
		}

		add(func(w *world) { w.Sites[i].stop() }, "crash %d", i)
		add(func(w *world) { w.Sites[i].NoQuorum = true }, "lose the quorum of %d", i)
		add(func(w *world) { w.upload(i) }, "upload to %d", i)
		if name := fmt.Sprint("t", i); s.Tokens[name].Name != "" {
			add(func(w *world) { w.Sites[i].revoke(name) }, "revoke %s on %d", name, i)
		}

		for _, r := range Decide(s.Leader).Rivals {
			add(func(w *world) { w.decide(i, r.Cluster) }, "decide for %d against %s", i, r.Cluster)
			if len(r.Nodes) > 0 {
				add(func(w *world) { w.rejoin(i, r.Nodes[0].Address) }, "rejoin %s to %d", r.Nodes[0].Address, i)
			}
		}
	}
	return all
}

func (w *world) faults() []step {
	all := []step{
		{"damage the bucket", func(w *world) { w.IsDamaged = true }},
		{"empty the bucket", func(w *world) { w.IsEmptied = true }},
	}
	for i, s := range w.Sites {
		if s.Runs {
			all = append(all, step{fmt.Sprint("refuse ", i), func(w *world) { w.Sites[i].refuse() }})
		} else if i > 0 && !s.IsGone {
			moved := occupant{Address: s.Address}
			move := func(w *world) { w.Sites[0].Occupies = append(slices.Clip(w.Sites[0].Occupies), moved) }
			all = append(all, step{"move an old or new node of 0 to " + s.Address, move})
		}
	}
	return all
}

func (s *site) boot() { s.Runs, s.NoQuorum, s.IsRefused = true, false, false }

// refuse delivers one refusal. The nodes that have sent it are unreachable afterwards.
func (s *site) refuse() {
	e := s.poll()
	e.Refused, s.IsRefused = true, s.NoQuorum
	s.observe(e)
}

func (w *world) copy(from data, hasNewID bool) {
	n := len(w.Sites)
	s := site{data: from, Address: fmt.Sprint("host", n), Runs: true}
	s.NoQuorum = false
	if n > 0 && !hasNewID {
		s.observe(Moved{})
	}
	if hasNewID {
		s.Cluster, s.Ancestors = string(rune('A'+n)), append(slices.Clip(from.Ancestors), from.Cluster)
		s.Rejected = nil
	}
	w.Sites = append(w.Sites, s)
}

// upload also adds a token, which no other history knows and none may refuse.
func (w *world) upload(i int) {
	s := &w.Sites[i]
	s.Uploads, s.Tokens = maps.Clone(s.Uploads), maps.Clone(s.Tokens)
	s.Uploads[fmt.Sprintf("m@v%d", len(s.Uploads))] = fmt.Sprint("content of ", i)
	name := fmt.Sprint("new", i)
	s.Tokens[name] = newToken(name)
	s.commit()
}

// decide follows the advice for keeping site i.
func (w *world) decide(i int, cluster string) {
	for j := range w.Sites {
		if other := &w.Sites[j]; j != i && other.Cluster == cluster {
			other.stop()
		}
	}

	s := &w.Sites[i]
	seen, _ := s.Leader.InBucket(prefix)
	s.reject(cluster)
	if seen.Cluster == cluster {
		w.Sites[w.Writer].Denied = true
		s.observe(NoOriginal{})
		w.backUp(i)
	}
}

func (w *world) backUp(i int) {
	w.Writer, w.Bucket = i, new(w.Sites[i].data)
	w.IsDamaged, w.IsEmptied, w.IsOldBucket = false, false, w.IsOldBucket && i == 0
	w.Sites[i].observe(PrefixFree{}, BackedUp{prefix})
}

func (w *world) rejoin(i int, address string) {
	for j := range w.Sites {
		if other := &w.Sites[j]; other.Address == address {
			other.Runs, other.IsGone = false, true
			w.Sites[i].Occupies = append(slices.Clip(w.Sites[i].Occupies), occupant{address, other.Cluster})
		}
	}
}

func (w *world) look() {
	for range 3 { // each round sees what the last has adopted
		for i := range w.Sites {
			if s := &w.Sites[i]; s.Runs {
				s.observe(s.poll(), Applied{s.State})
				w.lookAtBucket(i)
				w.lookAtPeers(i)
			}
		}
	}
}

func (w *world) lookAtPeers(i int) {
	s := &w.Sites[i]
	for _, node := range s.Occupies {
		s.observe(PeerSeen{Node{Address: node.Address}, node.ResetFrom, s.State, s.State})
	}
	for _, other := range w.Sites {
		if other.Runs && other.Cluster != s.Cluster {
			s.observe(PeerSeen{Node{other.Address, other.Address}, "", s.State, other.State})
		}
	}

	if len(s.Occupies) > 0 && !s.NoQuorum {
		for _, cluster := range Decide(s.Leader).Ended {
			s.reject(cluster)
		}
	}
}

func (w *world) lookAtBucket(i int) {
	s := &w.Sites[i]
	switch {
	case w.Bucket == nil, w.Writer == i && s.NoQuorum:
		return
	case w.Writer == i:
		w.backUp(i)
		return
	case w.IsEmptied:
		s.observe(PrefixListed{prefix, true})
		return
	}

	e := w.readBucket(s)
	c := s.Leader.Compare(e)
	if s.NoQuorum {
		s.observe(e)
		return
	}

	for _, t := range c.Adopt.Tokens {
		s.revoke(t.Name)
		s.Adopted = append(slices.Clip(s.Adopted), t.Name)
	}

	// A successor claims the prefix, a moved node asks for its original, and a running owner refuses.
	claims := s.DescendsFrom(w.Bucket.State)
	asks := s.Leader.MayBeClone && s.Cluster == w.Bucket.Cluster
	s.Denied = s.Denied || claims && w.Sites[w.Writer].Runs
	e.ClaimRefused = claims && s.Denied || asks && w.Sites[w.Writer].Runs
	if claims && !e.ClaimRefused && !c.LacksData {
		w.backUp(i)
	} else {
		s.observe(e)
	}
}

func (w *world) readBucket(s *site) BucketRead {
	e := BucketRead{Backup: Backup{Address: prefix}, Ours: s.State, Theirs: w.Bucket.State, HasRefusal: s.Denied}
	if w.IsDamaged {
		e.Theirs, e.Unreadable = State{Cluster: w.Bucket.Cluster}, true
		return e
	}
	if w.IsOldBucket {
		e.Theirs.Revoked, e.Theirs.Incomplete = nil, true
	}

	e.Versions = lostUploads(e.Theirs, e.Ours)
	e.HasLastAudit = slices.Contains(s.Audit, w.Bucket.Audit[len(w.Bucket.Audit)-1])
	e.Created = map[string]time.Time{}
	for name := range s.Tokens {
		e.Created[name] = e.Moment
		if strings.HasPrefix(name, "new") {
			e.Created[name] = e.Moment.Add(time.Hour)
		}
	}
	return e
}

func (w *world) check() error {
	for i := range w.Sites {
		s := &w.Sites[i]
		if !s.Runs {
			continue
		}

		v := Decide(s.Leader)
		for _, check := range []func(int, Verdict) error{
			w.checkService, w.checkOthers, w.checkBucket, w.checkUploads, w.checkAdvice, w.checkFollower,
		} {
			if err := check(i, v); err != nil {
				return fmt.Errorf("site %d: %w", i, err)
			}
		}
	}
	return nil
}

// Promise 17: a copy stops no cluster that has its quorum, and costs it no token that is not revoked.
func (w *world) checkService(i int, v Verdict) error {
	s := &w.Sites[i]
	if want := s.NoQuorum && (len(v.Rivals) > 0 || s.IsRefused); v.Outdated != want {
		return fmt.Errorf("Outdated = %v, want %v", v.Outdated, want)
	}

	for _, t := range v.Refuse.Tokens {
		hasRevoked := func(seen Sighting) bool {
			return seen.Revoked[t.Name] || seen.Incomplete && w.Sites[0].Revoked[t.Name]
		}
		if !slices.ContainsFunc(s.Leader.Seen.histories(), hasRevoked) {
			return fmt.Errorf("it refuses %s, which no undecided history has revoked", t.Name)
		}
	}
	if i == 0 && len(s.Adopted) > 0 && !slices.ContainsFunc(w.Sites[1:], func(o site) bool { return o.Cluster == s.Cluster }) {
		return fmt.Errorf("the original has committed the revocation of %v by a later copy", s.Adopted)
	}
	return nil
}

// Promise 17: until the operator decides, each side reports the other, and refuses what it has revoked.
func (w *world) checkOthers(i int, v Verdict) error {
	s := &w.Sites[i]
	for _, other := range w.Sites {
		if other.Cluster == s.Cluster {
			continue
		}

		isReported := slices.ContainsFunc(v.Rivals, func(r Rival) bool { return r.Cluster == other.Cluster })
		isChosenToo := slices.ContainsFunc(w.Sites, func(o site) bool {
			return o.Cluster == other.Cluster && o.rejections(s.Cluster) > 0
		})
		if s.rejections(other.Cluster) > 0 && !isChosenToo && isReported {
			return fmt.Errorf("it reports %s after the decision against it", other.Cluster)
		}

		hasTwin := slices.Contains(s.Occupies, occupant{"host0", "A"}) && other.Cluster == "A" // its clone
		isDecided := s.rejections(other.Cluster) > 0 && other.rejections(s.Cluster) == 0
		if !other.Runs || isDecided || hasTwin {
			continue
		}
		if !isReported {
			return fmt.Errorf("it does not report %s", other.Cluster)
		}
		for name := range other.Revoked {
			if s.accepts(v, name) && !w.hasClone(other) {
				return fmt.Errorf("it accepts %s, which %s has revoked", name, other.Cluster)
			}
		}
	}
	return nil
}

// hasClone reports whether two sites have the id of s. A third site then knows only one of them.
func (w *world) hasClone(s site) bool {
	return slices.ContainsFunc(w.Sites, func(o site) bool { return o.Cluster == s.Cluster && o.Address != s.Address })
}

// Promise 13: a revocation in the bucket holds, unless the operator says otherwise. A clone that may
// not write there does not sign.
func (w *world) checkBucket(i int, v Verdict) error {
	s := &w.Sites[i]
	if w.Bucket == nil || w.IsDamaged || w.IsEmptied || s.rejections(w.Bucket.Cluster) > 0 {
		return nil
	}

	for name := range w.Bucket.Revoked {
		if s.accepts(v, name) {
			return fmt.Errorf("it accepts %s, which the bucket knows as revoked", name)
		}
	}
	if seen := s.Leader.Seen.Bucket; seen != nil && seen.Cluster == s.Cluster && seen.Prefix.Running && !v.MustNotSign {
		return fmt.Errorf("it signs beside its original")
	}
	return nil
}

// Promises 2 and 7: an upload of a running second history is neither denied nor given other content.
func (w *world) checkUploads(i int, v Verdict) error {
	s := &w.Sites[i]
	for _, other := range w.Sites {
		isRival := slices.ContainsFunc(v.Rivals, func(r Rival) bool { return r.Cluster == other.Cluster })
		if !isRival || !other.Runs || w.hasClone(other) {
			continue
		}
		for version := range other.Uploads {
			hasPinned := func(o site) bool { return o.Uploads[version] == v.Pinned[version] }
			if s.Uploads[version] == "" && (v.Pinned[version] == "" || !slices.ContainsFunc(w.Sites, hasPinned)) {
				return fmt.Errorf("Pinned = %v, want the content of %s in %s", v.Pinned, version, other.Cluster)
			}
		}
	}

	if len(v.Rivals) == 0 && len(v.Pinned) > 0 {
		return fmt.Errorf("Pinned = %v without a second history", v.Pinned)
	}
	return nil
}

// Promise 13: no fault and no move takes the operator's decision, or brings a refused token back.
func (w *world) checkRemembers(before *world) error {
	for i, old := range before.Sites {
		s := &w.Sites[i]
		if !old.Runs || !s.Runs {
			continue
		}
		hasRejoined := slices.ContainsFunc(s.Occupies, func(o occupant) bool { return o.ResetFrom != "" })
		if len(s.Rejected) > len(old.Rejected) && !hasRejoined {
			return fmt.Errorf("site %d has decided against %v by itself", i, s.Rejected)
		}

		v := Decide(s.Leader)
		for _, t := range Decide(old.Leader).Refuse.Tokens {
			if s.accepts(v, t.Name) && (w.IsDamaged || w.IsEmptied) {
				return fmt.Errorf("site %d accepts %s again", i, t.Name)
			}
		}
	}
	return nil
}

// A member that hears only its leader knows the same histories.
func (w *world) checkFollower(i int, _ Verdict) error {
	s := &w.Sites[i]
	heard := MemberHeard{Seen: s.Leader.Seen, OwnedBucket: s.Leader.OwnedBucket, FromLeader: true}
	got := Next(Facts{Self: s.State}, heard).Seen
	if got.Bucket != heard.Seen.Bucket || !slices.Equal(got.Addresses(), heard.Seen.Addresses()) {
		return fmt.Errorf("a follower has seen %+v, want %+v", got, heard.Seen)
	}
	return nil
}

// Promise 15: both choices are named, and the first loses least.
func (w *world) checkAdvice(i int, v Verdict) error {
	s := &w.Sites[i]
	for n, seen := range s.Leader.Seen.histories() {
		if len(v.Ended) > 0 {
			return nil
		}

		r := v.Rivals[n]
		if seen.Prefix.Emptied || seen.Prefix.Unreadable { // the other cannot be restored
			continue
		}

		keepOurs := strings.Index(r.Remedy, "to keep this cluster")
		keepTheirs := max(strings.Index(r.Remedy, "cluster reset"), strings.Index(r.Remedy, "modmirror restore"))
		if keepOurs < 0 || keepTheirs < 0 || keepOurs < keepTheirs != r.KeepOurs {
			return fmt.Errorf("remedy = %q, want both choices, beginning with this cluster: %v", r.Remedy, r.KeepOurs)
		}

		if at := strings.Index(r.Remedy, "reconnect this node"); s.NoQuorum && (at < 0 || at > min(keepOurs, keepTheirs)) {
			return fmt.Errorf("remedy = %q without a quorum, want the end of a partition before both choices", r.Remedy)
		}
		if err := checkFirstChoice(s.State, seen, r.KeepOurs); err != nil {
			return fmt.Errorf("the first choice in %q %w", r.Remedy, err)
		}
	}
	return nil
}

func checkFirstChoice(self State, seen Sighting, keepsOurs bool) error {
	kept, lost := self, seen.State
	if !keepsOurs {
		kept, lost = lost, kept
	}
	uploads, otherwise := lostUploads(lost, kept), lostUploads(kept, lost)

	switch {
	case !seen.isInBucket() && !self.NoQuorum && lostUploads(seen.State, self) == 0:
		if !keepsOurs {
			return errors.New("resets a cluster that has its quorum")
		}
	case uploads > otherwise:
		return fmt.Errorf("loses %d uploads, and the second %d", uploads, otherwise)
	case uploads < otherwise, seen.Prefix.Running, seen.Cluster == self.Cluster && seen.Prefix.Displaced:
		// A revocation can be repeated, so one on a copy does not count against its running original.
	case seen.isInBucket() && undone(lost, kept) > undone(kept, lost):
		return errors.New("undoes more revocations than the second")
	}
	return nil
}

func lostUploads(lost, kept State) (n int) {
	for version, sum := range lost.Uploads {
		if kept.Uploads[version] != sum {
			n++
		}
	}
	return n
}

// undone counts the revocations of lost whose tokens work in kept.
func undone(lost, kept State) (n int) {
	for name := range lost.Revoked {
		if _, works := kept.Tokens[name]; works {
			n++
		}
	}
	return n
}
