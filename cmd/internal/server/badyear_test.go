package server

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate"
	"modmirror/replicate/backup"
	"modmirror/replicate/catalog"
)

var (
	yearFirst = flag.Uint64("year.first", 2, "the first seed of TestBadYear")
	yearSeeds = flag.Uint64("year.seeds", 2, "the number of its seeds")
)

// yearAccidents is the number of accidents in a year. Ordinary work comes before each, unless
// it strikes before the last one is resolved.
const yearAccidents = 6

// An operator has a bad year, and after each accident follows the first remedy in the status. No
// revocation or removal is undone, no zip is lost, GOSUMDB stays, and the status ends clean. The
// auditor of the name remembers every tree head, as a client does.
func TestBadYear(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	for seed := *yearFirst; seed < *yearFirst+*yearSeeds; seed++ {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			runForkSite(t, false, func(f *forkSite) {
				y := newYear(f, seed)
				defer func() {
					if f.t.Failed() {
						steps := strings.Join(y.diary, "\n")
						f.t.Logf("make year FIRST=%d YEARS=1 repeats these steps:\n%s", seed, steps)
					}
				}()

				y.runAccidents()
			})
		})
	}
}

// year is a mirror with a bucket and an own checksum database, and what its operator expects of it.
type year struct {
	*forkSite
	rng     *rand.Rand
	size    int  // nodes
	cached  bool // the nodes have --cache-size, so the bucket has the only copy of most zips
	name    *simName
	key     []byte
	c       *forkCluster // production
	buckets []*simBucket // the last one is in use
	diary   []string

	tokens  []catalog.Token   // not revoked yet
	secrets map[string]string // by name
	revoked []catalog.Token
	removed []module.Version
	zips    []yearZip // that the mirror must have

	nightly  *forkCopy
	snapshot *forkCopy // of the data directories of c
	moments  []time.Time

	lost     []*simNode // machines of an earlier cluster, which may come back
	isTrials bool       // the operator knows that a trial has taken the bucket
}

type yearZip struct {
	module.Version
	stored time.Time
}

func newYear(f *forkSite, seed uint64) *year {
	y := &year{
		forkSite: f,
		rng:      rand.New(rand.NewPCG(seed, 41)),
		size:     []int{3, 1}[seed%2],
		cached:   seed%3 == 0,
		name:     f.newKey(""),
		secrets:  map[string]string{},
	}

	y.addBucket()
	y.key = y.name.pristine
	y.start(f.machines(y.size))
	y.settle()
	y.key = y.c.usedKey(y.name)
	return y
}

// runAccidents alternates random work and accidents, and checks the mirror after each recovery.
func (y *year) runAccidents() {
	work := []func(){y.revoke, y.revoke, y.remove, y.backUp, y.takeSnapshot}
	// After these accidents, the bucket still has everything.
	ofDisks := []func(){y.restoreLast, y.restoreNightly, y.startEmpty, y.recoverLagging, y.rollBack}
	others := []func(){y.restoreEarlier, y.trial, y.trialWhileDown, y.changePrefix, y.emptyBucket, y.loseBucket}

	for left := yearAccidents; left > 0; left-- {
		y.upload()
		for range 3 {
			work[y.rng.IntN(len(work))]()
			y.commit()
		}
		time.Sleep(5 * time.Second) // for the bucket

		second := []func(){y.cutPower}
		if y.strike(slices.Concat(ofDisks, others)) < len(ofDisks) {
			second = append(second, y.restoreLast, y.restoreNightly, y.startEmpty)
		}
		if y.rng.IntN(3) == 0 {
			y.note("before that is resolved:")
			y.strike(second)
			left--
		}

		y.settle()
		if y.rng.IntN(2) == 0 {
			y.bootLostMachines()
		}
		y.checkRules()
		y.checkZips()
		y.checkDrill()
	}
}

// strike runs a random accident, and returns its index. One that is not possible now notes nothing.
func (y *year) strike(accidents []func()) (i int) {
	for before := len(y.diary); len(y.diary) == before; {
		i = y.rng.IntN(len(accidents))
		accidents[i]()
	}
	return i
}

func (y *year) note(format string, args ...any) {
	y.diary = append(y.diary, time.Now().Format(time.TimeOnly)+" "+fmt.Sprintf(format, args...))
}

func (y *year) bucket() *simBucket { return y.buckets[len(y.buckets)-1] }

func (y *year) addBucket() {
	b := &simBucket{}
	b.Address = fmt.Sprint("s3://memory/", len(y.buckets))
	y.buckets, y.moments = append(y.buckets, b), nil
}

func (y *year) replica() *replicate.Node { return y.c.nodes[0].serving().n.replica }

// configure gives stopped machines the usual settings.
func (y *year) configure(c *forkCluster, flags ...string) {
	c.bucket = y.bucket()
	for _, b := range y.buckets {
		c.prefixes.Store(b.String(), b)
	}
	if y.cached {
		flags = append(flags, "--cache-size=1KB")
	}
	for _, n := range c.nodes {
		n.extra = append([]string{"--no-look-ahead", "--bucket", c.bucket.String(), "--" + ownBucketFlag}, flags...)
		n.installKey(y.name, y.key)
	}
}

// start makes c production, and starts it.
func (y *year) start(c *forkCluster) {
	c.stop()
	if y.c != c {
		y.snapshot = nil
	}
	y.c = c
	y.configure(c)
	c.restart()
}

// crash ends production without a last write to the bucket.
func (y *year) crash() {
	if l := y.c.nodes[0].serving(); l != nil {
		if used, _ := l.n.replica.Catalog.BucketAddress(l.ctx); used != "" { // not an empty cluster
			y.lost = y.c.nodes
		}
	}

	for _, n := range y.c.nodes {
		n.fail(false)
	}
}

func (y *year) options(b *simBucket) backup.RestoreOptions {
	databases, err := config.ParseDatabases([]string{y.base.source.main.Key()})
	y.must(err)
	o := backup.RestoreOptions{Databases: databases, Log: io.Discard, Audit: forkAudit}
	o.OpenBucket = func(address string) (bucket.Store, error) { return y.c.bucketAt(address), nil }
	if b != nil {
		o.From, o.Bucket = b.String(), b
	}
	return o
}

// restored returns new machines, of which the first has the result of modmirror restore.
func (y *year) restored(size int, o backup.RestoreOptions) (*forkCluster, backup.RestoreReport) {
	c := y.machines(size)
	o.Dir = filepath.Join(y.dir, c.nodes[0].name+".restored")
	report, err := backup.Restore(y.t.Context(), o)
	y.must(err)
	c.nodes[0].data = o.Dir
	return c, report
}

// Ordinary work.

func (y *year) commit() {
	name := fmt.Sprint("t", y.versions)
	token := catalog.Token{Name: name, Read: []string{"corp.example"}, Created: time.Now(), By: "operator"}
	y.secrets[name] = token.NewSecret()
	y.must(y.replica().Tokens.AddToken(y.t.Context(), token))
	y.tokens = append(y.tokens, token)

	y.c.signs(y.name)
	m := y.c.held[len(y.c.held)-2]
	if a, _ := y.c.nodes[0].serving().ask(harness.ArtifactPath(m, artifact.Zip)); a.status != http.StatusOK {
		y.t.Fatalf("new zip of %v: got %d %q, want 200", m, a.status, a.body)
	}
	y.zips = append(y.zips, yearZip{m, time.Now()})

	time.Sleep(6 * time.Second)
	y.moments = append(y.moments, time.Now())
	time.Sleep(time.Second)
}

func (y *year) revoke() {
	if len(y.tokens) == 0 {
		return
	}
	i := y.rng.IntN(len(y.tokens))
	token := y.tokens[i]
	y.note("revoke %s", token.Name)

	y.tokens = slices.Delete(y.tokens, i, i+1)
	if y.replica().Tokens.RevokeToken(y.t.Context(), token.ID(), "operator") == nil { // restore --at may have ended it
		y.revoked = append(y.revoked, token)
	}
}

func (y *year) remove() {
	if len(y.zips) == 0 {
		return
	}
	i := y.rng.IntN(len(y.zips))
	y.note("remove %v", y.zips[i].Version)
	y.removeVersion(y.zips[i].Version)
	y.removed, y.zips = append(y.removed, y.zips[i].Version), slices.Delete(y.zips, i, i+1)
}

func (y *year) removeVersion(m module.Version) {
	removal := artifact.Removal{Module: m, Time: time.Now(), By: "operator", Reason: "a secret"}
	_, err := y.replica().Retention.Remove(y.t.Context(), removal)
	y.must(err)
}

func (y *year) backUp() {
	if !y.cached { // the backup of a stopped node needs all zips
		y.note("back up")
		y.nightly = new(y.c.backUp())
	}
}

func (y *year) takeSnapshot() {
	y.note("take snapshots of the disks")
	y.snapshot = new(y.c.copyData())
}

// Accidents.

func (y *year) restoreLast() {
	y.note("all disks are lost; restore the bucket")
	y.crash()
	c, _ := y.restored(y.size, y.options(y.bucket()))
	y.start(c)

	time.Sleep(45 * time.Second)
	if problem := y.firstProblem(); problem != "" {
		y.t.Fatalf("problem after the restore = %q, want none", problem)
	}
}

// restoreEarlier goes back on purpose, and repeats the removals that the report lists.
func (y *year) restoreEarlier() {
	o := y.options(y.bucket())
	o.At = y.moments[y.rng.IntN(len(y.moments))]
	y.note("restore the bucket at %s", o.At.Format(time.TimeOnly))
	y.crash()
	c, report := y.restored(y.size, o)
	y.start(c)

	y.zips = slices.DeleteFunc(y.zips, func(z yearZip) bool { return z.stored.After(o.At) })
	y.moments = nil
	for _, text := range report.Allowed {
		path, version, _ := strings.Cut(text, "@")
		y.removeVersion(module.Version{Path: path, Version: version})
	}
}

func (y *year) restoreNightly() {
	if y.nightly == nil {
		return
	}
	y.note("all disks are lost; restore the nightly backup")
	y.crash()
	o := y.options(nil)
	o.From, o.Reason = y.nightly.dirs[0], "the operator insists"
	c, _ := y.restored(1, o)
	y.start(c)
	y.checkRules() // at once
}

func (y *year) startEmpty() {
	y.note("all disks are lost; the nodes start empty")
	y.crash()
	y.start(y.machines(y.size))
}

// startTrial starts a restored copy, which revokes all tokens and removes a version.
func (y *year) startTrial(flags ...string) *forkCluster {
	trial, _ := y.restored(1, y.options(y.bucket()))
	y.configure(trial, flags...)
	trial.restart()

	l := trial.nodes[0].serving()
	for _, token := range y.tokens {
		_ = l.n.replica.Tokens.RevokeToken(l.ctx, token.ID(), "tester") // restore --at may have ended it
	}
	for _, z := range y.zips[:min(1, len(y.zips))] {
		removal := artifact.Removal{Module: z.Version, Time: time.Now(), By: "tester", Reason: "a trial"}
		_, err := l.n.replica.Retention.Remove(l.ctx, removal)
		y.must(err)
	}
	time.Sleep(time.Minute)
	return trial
}

func (y *year) trial() {
	flags := [][]string{nil, {"--bucket-read-only"}}[y.rng.IntN(2)]
	y.note("a trial starts with production's settings and %q", flags)
	trial := y.startTrial(flags...)
	y.commit()
	if problem := y.firstProblem(); problem != "" {
		y.t.Fatalf("problem in production during the test restore = %q, want none", problem)
	}
	trial.stop()
}

func (y *year) trialWhileDown() {
	y.note("a trial starts and signs while production is down")
	y.c.stop()
	trial := y.startTrial()
	trial.signs(y.name)
	trial.stop()

	for _, n := range y.c.nodes {
		n.start()
	}
	y.moments = nil // some are the trial's
	y.isTrials = true
}

func (y *year) recoverLagging() {
	if len(y.c.nodes) < 3 {
		return
	}
	y.note("two nodes are lost; recover the third, which was behind")
	survivor := y.c.nodes[2]
	survivor.stop()
	time.Sleep(10 * time.Second)
	all := y.c.nodes
	y.c.nodes = all[:2]
	y.revoke()
	if y.rng.IntN(2) == 0 {
		y.commit()
	}
	time.Sleep(10 * time.Second)
	y.crash()

	v, err := replicate.OpenSurvivor(survivor.data)
	y.must(err)
	_, err = v.Recover(forkAudit("recover", "two nodes are lost"))
	y.must(errors.Join(err, v.Close()))
	c := y.machines(1)
	c.nodes[0].data = survivor.data
	y.start(c)
	y.checkRules()
}

func (y *year) changePrefix() {
	y.note("change the prefix")
	y.c.stop()
	y.addBucket()
	y.start(y.c)
}

func (y *year) rollBack() {
	if y.snapshot == nil {
		return
	}
	y.note("roll the data directories back")
	y.c.useData(*y.snapshot)
	y.snapshot = nil
	y.configure(y.c)
	for _, n := range y.c.nodes {
		n.start()
	}

	time.Sleep(30 * time.Second)
	y.checkRules()
}

func (y *year) emptyBucket() {
	if y.cached {
		return
	}
	y.note("a lifecycle rule empties the prefix")
	for _, name := range y.bucket().Names("") {
		y.bucket().Set(name, nil)
	}
	y.moments = nil

	time.Sleep(30 * time.Second)
	if y.firstProblem() == "" {
		y.t.Fatal("got no problem in the status, want one for the emptied bucket")
	}
}

func (y *year) loseBucket() {
	if y.cached {
		return
	}
	y.note("the bucket is gone; set another one")
	y.bucket().Fail(buckettest.ErrDown)
	y.lost = nil // they could find no evidence
	y.c.stop()
	y.addBucket()
	y.start(y.c)
}

func (y *year) cutPower() {
	y.note("all nodes crash and boot again")
	time.Sleep(time.Duration(1+y.rng.IntN(15)) * time.Second)
	for _, n := range y.c.nodes {
		n.fail(false)
	}
	for _, n := range y.c.nodes {
		n.start()
	}
}

// bootLostMachines starts some machines of an earlier cluster, with their old disks and settings.
func (y *year) bootLostMachines() {
	if len(y.lost) == 0 || len(y.zips) == 0 {
		return
	}
	y.remove()
	time.Sleep(6 * time.Second) // for the bucket

	back := y.lost[:1+y.rng.IntN(len(y.lost))]
	y.note("%d of %d old machines come back", len(back), len(y.lost))
	for _, n := range back {
		for _, b := range y.buckets {
			n.sim.prefixes.Store(b.String(), b)
		}
		n.start()
	}

	time.Sleep(8 * time.Second)
	y.checkRulesOn(back)
	for _, n := range y.c.nodes {
		if a, _ := n.serving().ask("/readyz?writes"); a.status != http.StatusOK {
			y.t.Fatalf("%s beside the old machines, /readyz?writes: got %d %q, want 200", n.name, a.status, a.reason())
		}
	}
	for _, n := range back {
		n.stop()
	}
	if problem := y.firstProblem(); problem != "" {
		y.t.Fatalf("problem in production after the old machines = %q, want none", problem)
	}
}

// Remedies and checks.

func (y *year) firstProblem() string {
	l := y.c.nodes[0].serving()
	if l == nil {
		return "the first node does not serve"
	}
	if all := l.n.reporter.status(l.ctx).Problems; len(all) > 0 {
		return all[0]
	}
	return ""
}

var yearRemedy = regexp.MustCompile(`modmirror (restore s3://\S+|[a-z]+( (take-over|unbind|key|retire))?)`)

// settle follows the first remedy in the status, until there is no problem and the name signs.
func (y *year) settle() {
	problem := ""
	for range 8 {
		if l := y.c.nodes[0].serving(); l == nil || len(l.n.replica.Histories.Verdict().Rivals) == 0 {
			time.Sleep(40 * time.Second) // other problems are reported after 30 s
		}
		if problem = y.firstProblem(); problem != "" {
			y.follow(problem)
			continue
		}

		fresh := y.newVersions()
		y.name.lacksOn(y.c.nodes, fresh)
		time.Sleep(15 * time.Second) // for the head and the bucket
		if problem = cmp.Or(y.firstProblem(), y.name.lacksOn(y.c.nodes, fresh)); problem == "" {
			return
		}
	}
	y.t.Fatalf("problem after following the remedies = %q, want none", problem)
}

func (y *year) follow(problem string) {
	y.note("  status: %s", problem)
	if _, forTrial, ok := strings.Cut(problem, "to keep this cluster"); ok && y.isTrials {
		problem, y.isTrials = forTrial, false
	}

	switch remedy := yearRemedy.FindString(problem); remedy {
	case "modmirror restore " + y.bucket().String():
		y.c.stop()
		c, _ := y.restored(y.size, y.options(y.bucket()))
		y.start(c)
	case "modmirror bucket take-over":
		y.c.takeOver()
	case "modmirror sumdb unbind":
		operate(y.c, unbind, api.UnbindRequest{By: "operator"})
	case "modmirror scrub":
		operate(y.c, operator.scrub, api.ScrubRequest{})
	case "": // it may pass
	default:
		y.t.Fatalf("first remedy = %q, want a restore of the current bucket, take-over, unbind or scrub", remedy)
	}
}

func (y *year) checkRules() {
	y.t.Helper()
	y.checkRulesOn(y.c.nodes)
}

func (y *year) checkRulesOn(nodes []*simNode) {
	y.t.Helper()
	for _, n := range nodes {
		l := n.serving()
		for _, token := range y.revoked {
			if _, err := l.n.logins.Access.Verify(l.ctx, y.secrets[token.Name]); err == nil {
				y.t.Fatalf("%s accepts the revoked token %s, want it refused", n.name, token.Name)
			}
		}
		for _, m := range y.removed {
			if a, _ := l.ask(harness.ArtifactPath(m, artifact.Zip)); a.status == http.StatusOK {
				y.t.Fatalf("%s, removed zip of %v: got 200, want a refusal", n.name, m)
			}
		}
	}
}

func (y *year) checkZips() {
	for i, z := range y.zips {
		l := y.c.nodes[i%len(y.c.nodes)].serving()
		if a, _ := l.ask("/cached-only" + harness.ArtifactPath(z.Version, artifact.Zip)); a.status != http.StatusOK {
			y.t.Fatalf("%s, stored zip of %v: got %d %q, want 200", l.name, z.Version, a.status, a.body)
		}
	}
}

// checkDrill checks that a clean status means a good backup. A later accident may restore it.
func (y *year) checkDrill() {
	passed := errors.New("the drill has come as far as its mirror")
	start := func(context.Context, string) (string, func() error, error) { return "", nil, passed }
	if _, err := backup.Drill(y.t.Context(), y.options(y.bucket()), y.dir, start); !errors.Is(err, passed) {
		y.t.Fatalf("Drill() = %v, want %v", err, passed)
	}
}
