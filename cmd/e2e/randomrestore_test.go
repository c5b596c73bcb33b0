//go:build long

package e2e

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/replicate/backup/continuous"
)

var (
	restoresFirst = flag.Uint64("restores.first", 1, "the first seed of TestRandomRestores")
	restoresSeeds = flag.Uint64("restores.seeds", 2, "the number of its seeds")
)

// An operator works, loses the node, restores it in one of the forms below, and does what the output
// says. Afterwards no revoked token works, no removed version is served, and each acknowledged upload
// is served or was named as lost. An upload of which the old data has an intact zip is served.
func TestRandomRestores(t *testing.T) {
	t.Parallel()
	for seed := *restoresFirst; seed < *restoresFirst+*restoresSeeds; seed++ {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			t.Parallel()
			r := newRestoreRun(t, seed)
			defer func() {
				if t.Failed() {
					t.Logf("make restores FIRST=%d RESTORES=1 repeats these steps:\n%s", seed, strings.Join(r.diary, "\n"))
				}
			}()

			for _, i := range r.rng.Perm(len(r.forms)) {
				r.round(r.forms[i])
			}
		})
	}
}

// restoreForm is a kind of backup, and a way to restore it.
type restoreForm struct {
	name      string // of the backup; a tar if it ends in .tar, and the bucket if it is restoreBucket
	encrypted bool
	piped     bool // the tar comes from standard input
	goesBack  bool // with --generation or --at
}

const (
	restoreBucket = "s3://test"
	// This seed and its multiples have a bucket. They are slow, because they wait for it.
	firstSeedWithBucket = 3
)

var (
	formsWithoutBucket = []restoreForm{
		{name: "newest"},
		{name: "earlier", goesBack: true},
		{name: "sealed", encrypted: true},
		{name: "sealed-earlier", encrypted: true, goesBack: true},
		{name: "file.tar"},
		{name: "piped.tar", piped: true},
	}
	formsWithBucket = []restoreForm{
		{name: restoreBucket},
		{name: restoreBucket, goesBack: true},
		{name: "earlier", goesBack: true},
	}
)

// restoreRun is a single node, and the model of what its operator has done.
type restoreRun struct {
	harness.PolicySite
	rng         *rand.Rand
	forms       []restoreForm
	serveFlags  []string
	bucketFlags []string // nil without a bucket
	recipient   string
	keyFile     string
	node        *harness.Process
	publisher   string
	diary       []string

	step    int // orders the changes and the backups
	saved   int // the step of the last backup
	moments []time.Time
	tokens  []modelToken
	uploads []modelUpload
}

type modelToken struct {
	name, secret string
	revoked      int // the step, or 0
}

type modelUpload struct {
	module.Version
	zip                []byte
	published, removed int // the steps, or 0
}

func newRestoreRun(t *testing.T, seed uint64) *restoreRun {
	s := harness.PolicySite{Cluster: harness.NewCluster(t, 0)}
	key, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}

	r := &restoreRun{
		PolicySite: s,
		rng:        rand.New(rand.NewPCG(seed, 43)),
		forms:      formsWithoutBucket,
		serveFlags: []string{"--config", s.Write("uploads.yaml", "private: [{match: sdk.example.com, uploads: true}]")},
		recipient:  key.Recipient().String(),
		keyFile:    s.Write("key.txt", key.String()+"\n"),
	}
	if seed%firstSeedWithBucket == 0 {
		r.forms = formsWithBucket
		_, r.bucketFlags = servedBucket(t)
		r.serveFlags = slices.Concat(r.serveFlags, []string{"--bucket", restoreBucket}, r.bucketFlags)
	}

	r.start()
	r.publisher = r.mustOperate("token", "add", "release", "--publish", "sdk.example.com", "--read", "sdk.example.com")
	return r
}

func (r *restoreRun) note(format string, args ...any) {
	r.step++
	r.diary = append(r.diary, fmt.Sprintf(format, args...))
}

func (r *restoreRun) start() {
	r.node = r.Start(r.serveFlags...)
	r.WaitStatus(r.node, "/readyz?writes", http.StatusOK)
}

func (r *restoreRun) operate(args ...string) (string, int) {
	return r.RunWithExitCode(slices.Concat(args, []string{"--data-dir", r.Data})...)
}

func (r *restoreRun) mustOperate(args ...string) string {
	r.T.Helper()
	return strings.TrimSpace(r.MustRun(slices.Concat(args, []string{"--data-dir", r.Data})...))
}

// round is some work with backups, one accident, and the recovery.
func (r *restoreRun) round(form restoreForm) {
	source := form.name
	if source != restoreBucket {
		source = filepath.Join(r.Dir, form.name)
	}
	backUp := func() { r.backUp(form, source) }

	r.moments = nil
	r.addToken()
	r.upload()
	backUp()
	work := []func(){r.upload, r.upload, r.addToken, r.revoke, r.revoke, r.remove, r.fetchPublic, backUp}
	for _, i := range r.rng.Perm(len(work))[:6] {
		work[i]()
	}

	a := r.strike(source)
	out := r.restore(form, source)
	if r.rng.IntN(4) == 0 {
		r.note("the output is lost, so the restore is run again")
		out = r.restore(form, source)
	}

	r.start()
	r.wantRevoked(a.knownUntil)
	out += r.followSteps(out, a)
	r.wantRevoked(r.step)
	r.checkUploads(out, a)

	if r.bucketFlags != nil {
		r.followStatus()
	}
}

// followStatus does what the status advises, until the node writes to the bucket.
func (r *restoreRun) followStatus() {
	since, body := time.Now(), ""
	isWriting := func() bool {
		_, body = r.Get(r.node, "/status")
		if strings.Contains(body, "run modmirror bucket take-over") {
			out, _ := r.operate("bucket", "take-over", "--yes") // the node may just have done so
			r.diary = append(r.diary, "take the bucket over: "+out)
		}

		var status struct{ Bucket continuous.Status }
		return json.Unmarshal([]byte(body), &status) == nil && status.Bucket.Current.After(since)
	}
	r.WaitFor("a backup of the restored node", isWriting, func() string { return body })
}

// Ordinary work.

func (r *restoreRun) addToken() {
	name := fmt.Sprint("job", r.step)
	r.note("add the token %s", name)
	r.tokens = append(r.tokens, modelToken{name: name, secret: r.mustOperate("token", "add", name, "--read", "*")})
}

func (r *restoreRun) revoke() {
	for _, i := range r.rng.Perm(len(r.tokens)) {
		if t := &r.tokens[i]; t.revoked == 0 && r.works(t.secret) {
			r.note("revoke %s", t.name)
			r.mustOperate("token", "revoke", t.name)
			t.revoked = r.step
			return
		}
	}
}

func (r *restoreRun) upload() {
	mv := module.Version{Path: "sdk.example.com/lib", Version: fmt.Sprintf("v1.%d.0", len(r.uploads))}
	zip := mirrortest.Zip(mv, map[string]string{"go.mod": "module " + mv.Path + "\n", "lib.go": "package lib\n"})
	r.uploads = append(r.uploads, modelUpload{Version: mv, zip: zip})
	r.publish(&r.uploads[len(r.uploads)-1])
}

func (r *restoreRun) publish(u *modelUpload) {
	r.note("publish %s", u.Version)
	if status, body := harness.Upload(r.node.URL, r.publisher, bytes.NewReader(u.zip)); status != http.StatusCreated {
		r.T.Fatalf("upload of %s: got %d %q, want 201", u.Version, status, body)
	}
	u.published = r.step
}

func (r *restoreRun) remove() {
	if u := &r.uploads[r.rng.IntN(len(r.uploads))]; u.removed == 0 {
		r.removeVersion(u)
	}
}

func (r *restoreRun) removeVersion(u *modelUpload) {
	r.note("remove %s", u.Version)
	r.mustOperate("remove", u.String(), "--reason", "a secret")
	u.removed = r.step
}

func (r *restoreRun) fetchPublic() {
	r.note("fetch a public version")
	r.WantStatus(r.node, zipAt(r.Add(harness.CompanyArchive(fmt.Sprint("example.com/m", r.step)))), http.StatusOK)
}

func (r *restoreRun) backUp(form restoreForm, source string) {
	r.note("back up to %s", source)
	r.saved = r.step
	if source == restoreBucket {
		r.waitBucket()
		r.moments = append(r.moments, time.Now())
		return
	}

	args := []string{"backup", source}
	if form.encrypted {
		args = append(args, "--recipient", r.recipient)
	}
	if strings.HasSuffix(source, ".tar") {
		_ = os.Remove(source) // there may be none yet
	}
	r.mustOperate(args...)
}

func (r *restoreRun) waitBucket() {
	r.Nodes = []*harness.Node{{Process: r.node}}
	r.WaitBucket()
	r.Nodes = nil
}

// The accident and the recovery.

// accident says what has survived.
type accident struct {
	knownUntil int             // the last step that any source of the restore knows
	hasOldData bool            // false if the disk is lost
	damaged    artifact.Digest // of a zip in the old data
}

func (r *restoreRun) strike(source string) accident {
	a := accident{knownUntil: r.step, hasOldData: r.rng.IntN(4) > 0}
	if r.bucketFlags != nil {
		r.waitBucket()
	}
	r.note("the node crashes")
	r.node.Kill()

	// Often the same zip is damaged in both places.
	zip := r.uploads[len(r.uploads)-1-r.rng.IntN(min(3, len(r.uploads)))].zip
	if r.rng.IntN(2) == 0 && r.damage(r.Data, zip) {
		a.damaged = artifact.DigestOf(zip)
	}
	if r.rng.IntN(2) == 0 {
		r.damage(source, zip)
	}

	if !a.hasOldData {
		r.note("its disk is lost")
		if err := os.RemoveAll(r.Data); err != nil {
			r.T.Fatal(err)
		}
		if r.bucketFlags == nil {
			a.knownUntil = r.saved
		}
	}
	return a
}

// damage reports whether dir has the zip as a plain file.
func (r *restoreRun) damage(dir string, zip []byte) bool {
	file := filepath.Join(dir, blobFile(artifact.DigestOf(zip)))
	if _, err := os.Stat(file); err != nil {
		return false
	}
	r.note("damage %s", file)
	flip(r.T, file, len(zip)/2)
	return true
}

// restore returns the output of the restore that has succeeded.
func (r *restoreRun) restore(form restoreForm, source string) string {
	args := append(restoreArgs(r.Site, source, r.Data, "--replace"), r.bucketFlags...)
	if form.piped {
		args[1] = "-"
	}
	if form.encrypted {
		args = append(args, "--identity", r.keyFile)
	}
	if form.goesBack && source == restoreBucket {
		args = append(args, "--at", r.moments[0].Format(time.RFC3339Nano))
	} else if form.goesBack {
		generations := generationName.FindAllString(r.MustRun(append(args[:2:2], "--list")...), -1)
		args = append(args, "--generation", slices.Min(generations))
	}

	run := func(args ...string) string {
		cmd := exec.CommandContext(r.T.Context(), r.Bin, args...)
		cmd.Env = r.Env()
		if form.piped {
			cmd.Stdin = strings.NewReader(harness.ReadFile(r.T, source))
		}
		out, err := cmd.CombinedOutput()
		r.note("modmirror %s: %v\n%s", strings.Join(args, " "), err, out)
		return string(out)
	}

	out := run(args...)
	if strings.Contains(out, "accept the loss with --force-older-head and --reason") {
		out = run(append(args, "--force-older-head", "--reason", "no other copy")...)
	}
	if !strings.Contains(out, "\nrestored in ") {
		r.T.Fatal("the restore has failed")
	}
	return out
}

var (
	generationName = regexp.MustCompile(`\d{8}T\d{6}\.\d{3}Z`)
	printedStep    = regexp.MustCompile(`(?m)^[ \d]\d\. (.*(?:\n {4}.*)*)`)
	printedLine    = regexp.MustCompile(`(?m)^ {6}(.*)$`)
	deletionAdvice = regexp.MustCompile(`^Delete (\S+) when`)
)

// followSteps does what the steps in the output of a restore say, and returns the output of the imports.
func (r *restoreRun) followSteps(out string, a accident) (imported string) {
	typed := strings.NewReplacer(" FILE", " "+r.keyFile, "'", "") // no quoted word has a space
	for _, match := range printedStep.FindAllStringSubmatch(out, -1) {
		step := match[1]
		switch dir := deletionAdvice.FindStringSubmatch(step); {
		case dir != nil:
			r.note("delete %s", dir[1])
			if err := os.RemoveAll(dir[1]); err != nil {
				r.T.Fatal(err)
			}
		case strings.HasPrefix(step, "Some later changes are unknown"):
			r.repeatRemovals(out, a.knownUntil)
			r.repeatRevocations(a.knownUntil)
		case strings.HasPrefix(step, "Repeat the removals"):
			r.repeatRemovals(out, r.step)
		case strings.Contains(step, "start a test node on DIR"):
			imported += r.importThroughTestNode(typed.Replace(step))
		default:
			for _, line := range printedLine.FindAllStringSubmatch(step, -1) {
				imported += r.runPrinted(strings.Fields(typed.Replace(line[1])))
			}
		}
	}
	return imported
}

// importThroughTestNode follows a step that has a restore, a backup and an import.
func (r *restoreRun) importThroughTestNode(step string) (imported string) {
	dir := filepath.Join(r.T.TempDir(), "test")
	lines := printedLine.FindAllStringSubmatch(strings.NewReplacer("DIR", dir, "BACKUP", dir+".backup").Replace(step), -1)
	restore, backup := strings.Fields(lines[0][1]), strings.Fields(lines[1][1])

	// It exits with 1 if the test node lacks an upload, which the import then shows.
	out, _ := r.RunWithExitCode(slices.Concat(restore[1:], []string{"--sumdb", r.DB.Key()}, r.bucketFlags)...)
	r.note("%s\n%s", lines[0][1], out)

	node := r.Start(slices.Concat(r.serveFlags, []string{"--data-dir", dir, "--bucket-read-only"})...)
	r.WaitStatus(node, "/readyz?writes", http.StatusOK)
	r.MustRun(backup[1:]...)
	r.MustStop(node)
	return r.runPrinted(strings.Fields(lines[2][1]))
}

func (r *restoreRun) runPrinted(words []string) (imported string) {
	r.note("%s", strings.Join(words, " "))
	switch {
	case words[0] == "mv":
		if err := os.Rename(words[1], words[2]); err != nil {
			r.T.Fatal(err)
		}
	case words[1] == "import":
		out, code := r.operate(words[1:]...)
		r.note("%s", out)
		if namesLoss := strings.Contains(out, "damaged") || strings.Contains(out, "refused"); code != 0 && !namesLoss {
			r.T.Fatalf("the import exits with %d, and names no version", code)
		}
		return out
	case words[1] == "token" && words[2] == "add":
		i := slices.IndexFunc(r.tokens, func(t modelToken) bool { return t.name == words[3] })
		if r.tokens[i].revoked > 0 {
			r.T.Fatalf("the restore advises to create the revoked token %s again", words[3])
		}
		r.tokens[i].secret = r.mustOperate(words[1:]...)
	case words[1] == "status", words[1] == "backup": // the next round makes a backup, once the uploads are back
	default:
		r.T.Fatalf("the test does not know the step %q", words)
	}
	return ""
}

// repeatRevocations repeats only those that the restore could not know.
func (r *restoreRun) repeatRevocations(knownUntil int) {
	for _, t := range r.tokens {
		if t.revoked > knownUntil && r.works(t.secret) {
			r.note("revoke %s again", t.name)
			r.mustOperate("token", "revoke", t.name)
		}
	}
}

// repeatRemovals repeats those that the output names, and those that the restore could not know.
func (r *restoreRun) repeatRemovals(out string, knownUntil int) {
	for i, u := range r.uploads {
		if u.removed > knownUntil || u.removed > 0 && strings.Contains(out, "repeat modmirror remove "+u.String()) {
			r.removeVersion(&r.uploads[i])
		}
	}
}

// The checks.

func (r *restoreRun) works(secret string) bool {
	status, _ := r.Get(harness.CompanyLogin(r.node, secret), "/sdk.example.com/lib/@v/list")
	return status != http.StatusUnauthorized && status != http.StatusTooManyRequests
}

func (r *restoreRun) wantRevoked(until int) {
	for _, t := range r.tokens {
		if t.revoked > 0 && t.revoked <= until && r.works(t.secret) {
			r.T.Fatalf("the revoked token %s works", t.name)
		}
	}
}

// checkUploads compares the mirror with the model, and publishes the lost uploads again.
func (r *restoreRun) checkUploads(out string, a accident) {
	reader := harness.CompanyLogin(r.node, r.publisher)
	for i, u := range r.uploads {
		status, body := r.Get(reader, zipAt(u.Version))
		if u.removed > 0 {
			if status == http.StatusOK {
				r.T.Fatalf("the removed version %s is served", u.Version)
			}
			continue
		}

		if status != http.StatusOK {
			isUnknown := u.published > a.knownUntil && strings.Contains(out, "not checked: the uploads")
			if !isUnknown && !strings.Contains(out, u.String()) {
				r.T.Fatalf("%s gets %d %q, and no output names it", u.Version, status, body)
			}
			if a.hasOldData && a.damaged != artifact.DigestOf(u.zip) {
				r.T.Fatalf("%s gets %d %q, although the old data has its zip", u.Version, status, body)
			}

			r.publish(&r.uploads[i])
			status, body = r.Get(reader, zipAt(u.Version))
		}
		if status != http.StatusOK || body != string(u.zip) {
			r.T.Fatalf("%s: got %d with %d bytes, want the uploaded zip", u.Version, status, len(body))
		}
	}
}
