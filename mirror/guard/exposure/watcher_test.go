package exposure

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/guard/policy"
)

// cluster is a catalog, a ledger and two receivers. Each call of wantEvents runs a new leader.
type cluster struct {
	t            *testing.T
	dir          string
	feed         string
	mu           sync.Mutex
	marks        map[string]time.Time // guarded by mu
	rows         []ledger.Row
	cutsRows     bool // the ledger has too many matches, and leaves out their rows
	events       []string
	receiverDown bool
	receiverID   string
	rejected     string // the receiver rejects events with this text
	otherEvents  int    // accepted by the other receiver, which never fails
}

func (c *cluster) Marks(context.Context, []string) (map[string]time.Time, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.marks), nil
}

func (c *cluster) Mark(_ context.Context, keys []string, at time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, key := range keys {
		c.marks[key] = at
	}
	return nil
}

func (*cluster) Now() time.Time { return time.Now().UTC() }

func (c *cluster) Claim(ctx context.Context, keys []string, at time.Time) error {
	return c.Mark(ctx, keys, at)
}

func (c *cluster) Unmark(ctx context.Context, keys []string) error {
	return c.Mark(ctx, keys, time.Time{})
}

func (c *cluster) downloads(_ context.Context, keep func(module.Version, []module.Version) bool) (ledger.Answer, error) {
	var a ledger.Answer
	for _, row := range c.rows {
		if mv := (module.Version{Path: row.Module, Version: row.Version}); keep(mv, []module.Version{mv}) {
			a.Rows = append(a.Rows, row)
		}
	}
	if c.cutsRows {
		a = ledger.Answer{Warnings: []string{"too many versions match"}}
	}
	return a, nil
}

func (c *cluster) send(_ context.Context, e Event) error {
	if c.receiverDown || c.rejected != "" && strings.Contains(e.Text, c.rejected) {
		return errors.New("the receiver is down")
	}

	body, err := json.Marshal(e)
	c.events = append(c.events, string(body))
	return err
}

func (c *cluster) sendOther(context.Context, Event) error {
	c.otherEvents++
	return nil
}

func (c *cluster) download(client, path, version string) {
	c.rows = append(c.rows, ledger.Row{Client: client, Module: path, Version: version})
}

func (c *cluster) publish(id, alias, severity, path string) {
	c.feed += fmt.Sprintf(`{"id": %q, "aliases": [%q], "database_specific": {"severity": %q}, "summary": %q,
		"affected": [{"package": {"name": %[4]q}, "ranges": [{"events": [{"introduced": "0"}, {"fixed": "1.5.0"}]}]}]}`,
		id, alias, severity, path)
}

// wantEvents runs a leader for half an hour, and wants one event that contains each text.
func (c *cluster) wantEvents(want ...string) {
	c.t.Helper()
	file := filepath.Join(c.dir, "feed")
	if err := os.WriteFile(file, []byte(c.feed), 0o600); err != nil {
		c.t.Fatal(err)
	}

	rules, err := policy.Parse(fmt.Appendf(nil, "rules: [{advisories: %q, severity: high, except: a.io/exempt}]", file))
	if err != nil {
		c.t.Fatal(err)
	}
	feeds := advisory.Open(advisory.Config{Dir: c.dir})
	feeds.Set(rules.Feeds())
	w := NewWatcher(Config{
		Catalog: c, Feeds: feeds, Downloads: c.downloads, Log: slog.New(slog.DiscardHandler),
		Receivers: []Receiver{{c.receiverID, c.send}, {"other", c.sendOther}},
		Policy:    func(context.Context) (*policy.Policy, error) { return rules, nil },
		IsActive:  func() bool { return true },
		Sync:      func(context.Context) error { return nil },
		IsPrivate: func(path string) bool { return path == "a.io/secret" },
	})

	c.events = nil
	ctx, cancel := context.WithTimeout(c.t.Context(), 30*time.Minute)
	defer cancel()
	var g sync.WaitGroup
	g.Go(func() { feeds.Run(ctx) })
	w.Run(ctx)
	g.Wait()

	if len(c.events) != len(want) {
		c.t.Fatalf("got the events %s, want %q", c.events, want)
	}
	for i, got := range c.events {
		if !strings.Contains(got, want[i]) || strings.Contains(got, "secret") {
			c.t.Errorf("got the event %s, want %s and no private name", got, want[i])
		}
	}
}

func (c *cluster) wantAlert(want bool) {
	c.t.Helper()
	if got, err := HasNewMalware(c.t.Context(), c); got != want || err != nil {
		c.t.Errorf("HasNewMalware() = %v, %v, want %v", got, err, want)
	}
}

func TestNewAdvisoryIsReportedOnce(t *testing.T) {
	for name, scenario := range map[string]func(*cluster){
		"with its fix and clients": func(c *cluster) {
			c.download("fixed", "a.io/m", "v1.5.0")
			c.publish("GHSA-1", "", "HIGH", "a.io/m")
			c.wantEvents(`"versions":[{"version":"v1.0.0","fixed":"v1.5.0"}],"clients":["ci"]`)
			c.wantAlert(false)
		},
		"not again under an alias": func(c *cluster) {
			c.publish("GHSA-1", "", "HIGH", "a.io/m")
			c.wantEvents("GHSA-1")
			c.publish("GO-1", "GHSA-1", "", "a.io/m")
			c.publish("GO-2", "OLD-1", "", "a.io/m")
		},
		"when it reaches the threshold": func(c *cluster) {
			c.publish("GHSA-1", "", "LOW", "a.io/m")
			c.wantEvents()
			time.Sleep(2 * newFor)
			c.feed = strings.Replace(c.feed, "LOW", "CRITICAL", 1)
			c.wantEvents("severity critical")
		},
		"not if it is old or exempt": func(c *cluster) {
			c.download("ci", "a.io/other", "v1.0.0")
			c.download("ci", "a.io/exempt", "v1.0.0")
			c.publish("GHSA-1", "", "HIGH", "a.io/exempt")
		},
		"when a ledger arrives late": func(c *cluster) {
			c.publish("GHSA-1", "", "HIGH", "a.io/other")
			c.wantEvents()
			c.download("ci", "a.io/other", "v1.0.0")
			c.wantEvents("GHSA-1")
		},
		"when its rows are cut from the result": func(c *cluster) {
			c.cutsRows = true
			c.publish("MAL-1", "", "", "a.io/m")
			c.wantEvents("affects a.io/m@v1.0.0, downloaded by an unknown number of clients")
			c.wantAlert(true)
		},
		"when the receiver is back": func(c *cluster) {
			c.publish("MAL-1", "", "", "a.io/m")
			c.receiverDown = true
			c.wantEvents()
			c.wantAlert(true)
			c.receiverDown = false
			c.wantEvents("MAL-1")
			if c.otherEvents != 2 {
				c.t.Errorf("the other receiver got %d events, want the summary and MAL-1", c.otherEvents)
			}
		},
		"when the receiver's URL is corrected days later": func(c *cluster) {
			c.publish("GHSA-1", "", "HIGH", "a.io/m")
			c.publish("GO-1", "GHSA-1", "", "a.io/m")
			c.receiverDown = true
			c.wantEvents()
			time.Sleep(3 * newFor)
			c.receiverDown, c.receiverID = false, "corrected"
			c.wantEvents("GHSA-1")
		},
		"not again to a later receiver": func(c *cluster) {
			c.publish("MAL-1", "", "", "a.io/m")
			c.wantEvents("MAL-1")
			c.receiverID = "later"
		},
		"behind an event that the receiver rejects": func(c *cluster) {
			c.publish("MAL-1", "", "", "a.io/m")
			c.publish("MAL-2", "", "", "a.io/m")
			c.rejected = "MAL-1"
			c.wantEvents("MAL-2")
		},
		"as a summary, when the receiver is back": func(c *cluster) {
			clear(c.marks)
			c.receiverDown = true
			c.wantEvents()
			c.receiverDown = false
			c.wantEvents("affects 1 version")
		},
		"for each malicious version": func(c *cluster) {
			c.publish("MAL-1", "", "LOW", "a.io/m")
			c.wantEvents("affects a.io/m@v1.0.0,")
			time.Sleep(newFor)
			c.wantEvents()
			c.wantAlert(false)
			c.download("ci", "a.io/m", "v1.1.0")
			c.wantEvents("affects a.io/m@v1.1.0,")
			c.wantAlert(true)
		},
		"without a private name": func(c *cluster) {
			c.download("ci", "a.io/secret", "v1.0.0")
			c.publish("CORP-secret", "", "HIGH", "a.io/secret")
			c.wantEvents(`"module":"(private)"`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := &cluster{t: t, dir: t.TempDir(), marks: map[string]time.Time{}}
				c.download("ci", "a.io/m", "v1.0.0")
				c.publish("OLD-1", "", "HIGH", "a.io/m")
				c.publish("OLD-2", "", "HIGH", "a.io/m")
				c.publish("OLD-3", "", "HIGH", "a.io/other")
				c.wantEvents("affects 1 version (0 malicious)")

				scenario(c)
				c.wantEvents()
			})
		})
	}
}
