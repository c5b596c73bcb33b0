package edgecopy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/checkpoint"
	"modmirror/mirror/base/report/problem"
	"modmirror/sumdb/sumdbtest"
)

// site is a DB with a fake centre and a fake catalog.
type site struct {
	*DB
	t       *testing.T
	dir     string
	log     *sumdbtest.Database            // of the first name
	logs    map[string]*sumdbtest.Database // by name
	names   []Name
	answers map[string]any // by path: the body or error that the centre sends in place of a log
	stored  []module.Version
	cut     bool
}

const logName = "sum.example.com"

func newSite(t *testing.T, records int) *site {
	s := &site{t: t, dir: t.TempDir(), logs: map[string]*sumdbtest.Database{}, answers: map[string]any{}}
	s.log = s.addName(logName)
	s.log.Grow(records)
	s.restart()
	t.Cleanup(func() { s.Close() })
	return s
}

func (s *site) addName(name string) *sumdbtest.Database {
	log := sumdbtest.New(name)
	s.logs[name], s.names = log, append(s.names, Name{Key: log.Key()})
	return log
}

func (s *site) restart() {
	if s.DB != nil {
		s.Close()
	}
	s.DB = New(Config{Dir: s.dir, Centre: s, Stored: s, Public: []string{"sum.golang.org"},
		Names: func() ([]Name, error) { return s.names, nil }})
}

func (s *site) String() string { return "centre" }

func (s *site) Get(ctx context.Context, path string, limit int64) ([]byte, error) {
	if s.cut {
		return nil, fmt.Errorf("no route: %w", artifact.ErrUnavailable)
	}
	switch a := s.answers[path].(type) {
	case error:
		return nil, a
	case []byte:
		return a, nil
	}
	name, rest, _ := strings.Cut(strings.TrimPrefix(path, "/sumdb/"), "/")
	return s.logs[name].Get(ctx, "/"+rest, limit)
}

func (s *site) Wake() <-chan struct{} { return nil }

func (s *site) Changes(_ context.Context, from int64) iter.Seq2[artifact.Change, error] {
	return func(yield func(artifact.Change, error) bool) {
		for i, m := range s.stored[from:] {
			if !yield(artifact.Change{Seq: from + int64(i), Manifest: artifact.Manifest{Module: m, Record: recordOf(m)}}, nil) {
				return
			}
		}
	}
}

func (s *site) problems() (kinds []string) {
	var found problem.List
	s.Problems(&found)
	for _, p := range found {
		kinds = append(kinds, string(p.Kind))
	}
	return kinds
}

func (s *site) files(pattern string) []string {
	files, _ := filepath.Glob(filepath.Join(s.dir, "*", pattern))
	return files
}

func (s *site) lookup(name string, m module.Version) ([]byte, error) {
	return s.Lookup(s.t.Context(), name, m, true, func(context.Context) (artifact.Record, error) { return recordOf(m), nil })
}

// read answers a client as package mirror does.
func (s *site) read(name, path string) ([]byte, error) {
	if escaped, ok := strings.CutPrefix(path, "/lookup/"); ok {
		escaped, version, _ := strings.Cut(escaped, "@")
		path, _ := module.UnescapePath(escaped)
		return s.lookup(name, module.Version{Path: path, Version: version})
	}
	data, _, err := s.Tile(s.t.Context(), name, path[1:])
	return data, err
}

func recordOf(m module.Version) artifact.Record {
	return artifact.NewOwnRecord(m, sumdbtest.Sum(m.String()), sumdbtest.Sum(m.Path))
}

// add logs a private version.
func add(log *sumdbtest.Database, name string) module.Version {
	m := module.Version{Path: "corp.example/" + name, Version: "v1.0.0"}
	log.AddText(m, string(recordOf(m).Text))
	return m
}

// client is x/mod's client, which the go command uses. It keeps its head, and caches no tiles.
type client struct{ sumdbtest.Client }

func (s *site) client(log *sumdbtest.Database, head []byte) *client {
	get := func(path string) ([]byte, error) { return s.read(log.Name(), path) }
	return &client{sumdbtest.Client{T: s.t, Key: log.Key(), Get: get, Head: head}}
}

func (c *client) verify(versions ...module.Version) {
	c.T.Helper()
	for _, m := range versions {
		want := fmt.Sprint(m.Path, " ", m.Version, " ", sumdbtest.Sum(m.String()))
		if lines, err := c.Lookup(m); err != nil || len(lines) != 2 || lines[0] != want {
			c.T.Fatalf("lookup of %s = %q, %v; want %q and the line of go.mod", m, lines, err, want)
		}
	}
}

func TestClientsWithAnyHead(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	if h, err := s.Head(t.Context(), logName); err != nil || h.Tree.N != 0 {
		t.Fatalf("head of the empty log = %v, %v", h, err)
	}
	var versions []module.Version
	heads := [][]byte{nil}
	for i, size := range []int64{1, 2, 255, 256, 257, 700, 1024} {
		s.log.Grow(int(size - 1 - s.log.Size()))
		versions = append(versions, add(s.log, fmt.Sprint("M", i)))
		heads = append(heads, s.log.Head(size))
		s.client(s.log, heads[i+1]).verify(versions...) // it was at the centre, so its head is newer
		s.client(s.log, nil).verify(versions...)
	}
	s.log.Grow(300)
	heads = append(heads, s.log.Head(1100), s.log.Head(1324))
	s.updateAll(t.Context())
	s.cut = true
	s.restart()
	for _, head := range heads {
		s.client(s.log, head).verify(versions...)
	}
	if h, err := s.Head(t.Context(), logName); err != nil || !bytes.Equal(h.Note, s.log.Head(1324)) {
		t.Errorf("head without the centre = %v, %v", h, err)
	}
	if _, err := s.lookup(logName, add(s.log, "new")); !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("new version without the centre: %v", err)
	}
	if _, err := s.read(logName, "/tile/8/0/005.p/45"); !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("newer tile without the centre: %v", err)
	}
}

func TestLookupsAtTheSameTime(t *testing.T) {
	t.Parallel()
	s := newSite(t, 240)
	var g sync.WaitGroup
	for i := range 40 {
		g.Go(func() {
			if _, err := s.lookup(logName, add(s.log, fmt.Sprint(i))); err != nil {
				t.Error(err)
			}
		})
	}
	g.Wait()
	if h, _ := s.Head(t.Context(), logName); h.Tree.N != 280 {
		t.Errorf("the head has %d records, want 280", h.Tree.N)
	}
}

// A client whose go.sum has a version sends no lookup. A later client needs it during an outage.
func TestRunKeepsTheRecordsOfStoredVersions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 5000)
		for i := range batchRecords + 10 {
			s.stored = append(s.stored, add(s.log, fmt.Sprint(i)))
		}
		late, last := s.stored[0], s.stored[len(s.stored)-1]
		path := "/sumdb/" + logName + "/lookup/" + late.String()
		run := func(d time.Duration) {
			ctx, cancel := context.WithTimeout(t.Context(), d)
			defer cancel()
			s.Run(ctx)
		}
		s.answers[path] = artifact.ErrUnavailable
		run(time.Minute)
		if s.IsSigned(t.Context(), late) || !s.IsSigned(t.Context(), last) {
			t.Fatal("one failing record must not stop the others")
		}
		delete(s.answers, path)
		run(time.Minute)
		if s.CheckSigning(t.Context(), last, 0, nil) != nil {
			t.Error("CheckSigning fails with the centre")
		}

		s.cut = true
		s.updateAll(t.Context())
		if err := s.CheckSigning(t.Context(), last, 0, nil); err != nil {
			t.Errorf("CheckSigning after one failed request: %v", err)
		}
		s.cut = false
		s.restart()
		asked := s.log.Count("lookup") + s.log.Count("tile")
		run(time.Minute)
		if again := s.log.Count("lookup") + s.log.Count("tile") - asked; again != 0 {
			t.Errorf("a restart has fetched %d records and tiles again", again)
		}
		s.cut = true
		s.restart()
		run(time.Minute)
		s.client(s.log, s.log.Head(3)).verify(late, last)
		if s.CheckSigning(t.Context(), last, 0, nil) == nil || s.problems() != nil {
			t.Errorf("without the centre: CheckSigning must fail, and the problems are %q", s.problems())
		}
	})
}

func TestLiesAreRefused(t *testing.T) {
	t.Parallel()
	m := module.Version{Path: "corp.example/a", Version: "v1.0.0"}
	good := string(recordOf(m).Text)
	other := sumdbtest.Text(m, sumdbtest.Sum("other"), sumdbtest.Sum(m.Path))
	for name, c := range map[string]struct {
		logged string
		lies   func(*sumdbtest.Database) sumdbtest.Lies
	}{
		"another key":     {good, func(*sumdbtest.Database) sumdbtest.Lies { return sumdbtest.Lies{WrongKey: true} }},
		"no head":         {good, func(*sumdbtest.Database) sumdbtest.Lies { return sumdbtest.Lies{NoHead: true} }},
		"tiles are 404":   {good, func(*sumdbtest.Database) sumdbtest.Lies { return sumdbtest.Lies{TilesMissing: true} }},
		"unverified sums": {other, func(*sumdbtest.Database) sumdbtest.Lies { return sumdbtest.Lies{} }},
		"negative id": {good, func(*sumdbtest.Database) sumdbtest.Lies {
			return sumdbtest.Lies{IDs: map[module.Version]string{m: "-1"}}
		}},
		"not in the tree": {other, func(*sumdbtest.Database) sumdbtest.Lies {
			return sumdbtest.Lies{Records: map[module.Version]string{m: good}}
		}},
		"forged tiles": {other, func(log *sumdbtest.Database) sumdbtest.Lies {
			path, data := log.ForgedTile(10, good)
			return sumdbtest.Lies{Records: map[module.Version]string{m: good}, Tiles: map[string][]byte{path: data}}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, 10)
			s.log.AddText(m, c.logged)
			s.log.Grow(600)
			s.log.Lie(c.lies(s.log))
			if _, err := s.lookup(logName, m); err == nil || errors.Is(err, fs.ErrNotExist) {
				t.Errorf("lookup: %v, want a failure", err)
			}
			s.stored = []module.Version{m}
			s.updateAll(t.Context())
			if s.IsSigned(t.Context(), m) || s.files("lookup/*/*") != nil || s.files("evidence/*") != nil {
				t.Error("the record or evidence is kept")
			}
			s.log.Lie(sumdbtest.Lies{})
			s.client(s.log, s.log.Head(100)).verify(add(s.log, "b"))
		})
	}
}

func TestForkedCentre(t *testing.T) {
	t.Parallel()
	for _, size := range []int{290, 300, 310, 600} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			s := newSite(t, 299)
			old := add(s.log, "old")
			s.client(s.log, nil).verify(old)
			s.updateAll(t.Context())
			fork := s.log.Fork(100)
			forked := add(fork, "forked")
			fork.Grow(size - 101)
			s.log.AnswerAs(fork)
			if _, err := s.lookup(logName, forked); !errors.Is(err, errFork) {
				t.Fatalf("lookup: %v, want a fork", err)
			}
			for range 2 {
				fork.Grow(1)
				s.restart()
				s.updateAll(t.Context())
				s.client(s.log, s.log.Head(200)).verify(old)
				if got := s.problems(); !slices.Equal(got, []string{"own-sumdb-fork"}) {
					t.Errorf("problems = %q", got)
				}
			}
			files := s.files("evidence/*")
			if len(files) != 1 {
				t.Fatalf("evidence = %q, want one file", files)
			}
			text, _ := os.ReadFile(files[0])
			for _, head := range [][]byte{s.log.Head(300), fork.Head(int64(size))} {
				if !strings.Contains(string(text), fmt.Sprintf("%q", head)) {
					t.Errorf("the evidence lacks the head %q:\n%s", head, text)
				}
			}
			s.names[0].Ended = true
			if got := s.problems(); got != nil {
				t.Errorf("problems of a retired name = %q", got)
			}
		})
	}
}

func TestCentreThatIsBehind(t *testing.T) {
	t.Parallel()
	s := newSite(t, 10)
	early := add(s.log, "early")
	s.log.Grow(500)
	s.updateAll(t.Context())
	s.log.Lie(sumdbtest.Lies{RollBack: 20})
	s.updateAll(t.Context())
	s.client(s.log, s.log.Head(511)).verify(early)
	if h, _ := s.Head(t.Context(), logName); h.Tree.N != 511 || s.problems() != nil {
		t.Errorf("the head has %d records, want 511; problems: %q", h.Tree.N, s.problems())
	}
}

func TestNames(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3)
	old := add(s.log, "old")
	next := s.addName("sum2.example.com") // after a restore, with another history
	s.stored = []module.Version{add(next, "old"), add(next, "new")}
	s.names[0].Ended = true
	retired := fmt.Errorf("it is retired; run: go env -w GOSUMDB=…: %w", artifact.ErrPolicy)
	s.answers["/sumdb/"+logName+"/lookup/corp.example/new@v1.0.0"] = retired
	s.updateAll(t.Context())
	if _, err := s.lookup(logName, s.stored[1]); err != retired {
		t.Errorf("new version under the retired name: %v, want the centre's advice", err)
	}
	s.cut = true
	s.client(s.log, nil).verify(old)
	s.client(next, nil).verify(s.stored...)
	if got := s.GOSUMDB(t.Context()); got != next.Key() || s.problems() != nil {
		t.Errorf("GOSUMDB = %s, problems = %q", got, s.problems())
	}

	s.cut, s.names = false, nil
	again := s.addName(logName) // restored from a backup that is older than the key
	s.client(again, nil).verify(add(again, "old"))
	if s.Has(t.Context(), "sum2.example.com") || s.problems() != nil {
		t.Errorf("a name that the centre has lost is served, or the problems are %q", s.problems())
	}

	s.config.Names = func() ([]Name, error) { return nil, fs.ErrNotExist }
	_, err := s.Head(t.Context(), logName)
	if !s.Has(t.Context(), logName) || s.Has(t.Context(), "sum.golang.org") || !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("unknown names must be an outage of all but the public names: %v", err)
	}
}

func TestPrivateRecordIsHidden(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3)
	private := add(s.log, "secret")
	public := module.Version{Path: "example.com/open", Version: "v1.0.0"}
	s.log.AddText(public, string(recordOf(public).Text)+"example.com/open v1.0.0/modmirror.source sum.golang.org:7:9\n")
	s.client(s.log, nil).verify(private, public)
	absent := func(context.Context) (artifact.Record, error) { return artifact.Record{}, fs.ErrNotExist }
	if body, err := s.Lookup(t.Context(), logName, private, false, absent); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("private version = %q, %v; want the answer for an unknown one", body, err)
	}
	proven := func(context.Context) (artifact.Record, error) { return recordOf(private), nil }
	if body, err := s.Lookup(t.Context(), logName, private, false, proven); err == nil {
		t.Errorf("private version = %q", body)
	}
	if _, err := s.Lookup(t.Context(), logName, public, false, absent); err != nil {
		t.Errorf("public version: %v", err)
	}
}

func TestTilesThatAreNotKept(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3)
	s.updateAll(t.Context())
	s.log.Grow(1)
	s.answers["/sumdb/"+logName+"/tile/8/data/000.p/3"] = []byte("records\n")
	for path, want := range map[string]error{
		"tile/8/data/000.p/3": nil,
		"tile/8/0/000.p/4":    nil,
		"tile/8/0/000.p/5":    fs.ErrNotExist,
		"tile/2/0/000":        fs.ErrNotExist,
		"tile/8/63/000":       fs.ErrNotExist,
		"tile/../../v1/who":   artifact.ErrBadRequest,
	} {
		if _, signed, err := s.Tile(t.Context(), logName, path); signed || !errors.Is(err, want) {
			t.Errorf("%s: signed = %v, err = %v; want false, %v", path, signed, err, want)
		}
	}
	if len(s.newerHeadSeen) == 0 {
		t.Error("a newer tile does not start a round")
	}
}

func TestCheckpoint(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	secret, key, _ := note.GenerateKey(strings.NewReader(strings.Repeat("k", 32)), logName)
	signer, _ := note.NewSigner(secret)
	sign := func(text string) []byte {
		msg, _ := note.Sign(&note.Note{Text: text}, signer)
		return msg
	}
	s.names = []Name{{Key: key}}
	s.log.Grow(3)
	tree := tlog.Tree{N: 3, Hash: s.log.Root(3)}
	good := sign(string(checkpoint.Format(logName, tree)))
	s.answers["/sumdb/"+logName+"/latest"] = sign(string(tlog.FormatTree(tree)))
	for _, c := range []struct{ sent, want []byte }{
		{sign(string(checkpoint.Format(logName, tlog.Tree{N: 3}))), nil},
		{good, good},
	} {
		s.answers["/sumdb/"+logName+"/checkpoint"] = c.sent
		s.updateAll(t.Context())
		s.restart()
		if h, err := s.Head(t.Context(), logName); err != nil || !bytes.Equal(h.Checkpoint, c.want) {
			t.Errorf("head = %v, %v; want the checkpoint %q", h, err, c.want)
		}
	}
}

func TestDamagedFilesAreFetchedAgain(t *testing.T) {
	t.Parallel()
	for _, pattern := range []string{"head", "tile/8/0/000", "lookup/*/*"} {
		s := newSite(t, 3)
		s.stored = []module.Version{add(s.log, "a")}
		s.log.Grow(300)
		s.updateAll(t.Context())
		file := s.files(pattern)[0]
		data, _ := os.ReadFile(file)
		data[40] ^= 1
		if err := os.WriteFile(file, data, 0o600); err != nil {
			t.Fatal(err)
		}
		s.cut = true
		s.restart()
		if _, err := s.lookup(logName, s.stored[0]); !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("damaged %s: %v", pattern, err)
		}
		s.cut = false
		s.updateAll(t.Context())
		s.cut = true
		s.restart()
		s.client(s.log, nil).verify(s.stored...)
	}
}

func TestDiskThatTakesNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t, 300)
	s.updateAll(t.Context())
	dir := filepath.Dir(s.files("head")[0])
	obstacles := []string{filepath.Join(dir, "lookup"), filepath.Join(dir, "head.tmp-new")}
	if err := errors.Join(os.WriteFile(obstacles[0], nil, 0o600), os.MkdirAll(obstacles[1]+"/x", 0o700)); err != nil {
		t.Fatal(err)
	}
	s.stored = []module.Version{add(s.log, "a")}
	s.client(s.log, nil).verify(s.stored...)
	s.updateAll(t.Context())
	if got := s.problems(); !slices.Equal(got, []string{"own-sumdb"}) {
		t.Errorf("problems = %q", got)
	}
	if err := errors.Join(os.Remove(obstacles[0]), os.RemoveAll(obstacles[1])); err != nil {
		t.Fatal(err)
	}
	s.updateAll(t.Context())
	if got := s.problems(); got != nil {
		t.Errorf("problems after the repair = %q", got)
	}
	s.cut = true
	s.restart()
	s.client(s.log, nil).verify(s.stored...)
}
