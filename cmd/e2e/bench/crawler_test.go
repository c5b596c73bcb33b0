//go:build bench && linux

package bench

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

const (
	crawlers     = 16   // connections, each of which asks for its next page at once
	downloadRate = 1000 // per second
	crawlModules = 30
)

// crawler measures downloads at a steady rate while a crawler ignores robots.txt. The baseline is the
// same mirror without the crawler, in alternating rounds. The crawler shares the processors, so it
// has its list of pages in advance, and discards their bytes.
func (b *bench) crawler(t *testing.T) {
	site := harness.NewSite(t)
	site.Bin = b.bin
	zips, mods, pages := addCrawled(site)
	p := site.Start("--log-level", "warn")
	for _, path := range slices.Concat(zips, mods) {
		site.WantStatus(p, path, http.StatusOK)
	}
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 256}}
	defer client.CloseIdleConnections()
	load := func(d time.Duration) float64 { return steadyP99(b.ctx, t, client, p.URL, mods, d) }
	c := &crawl{base: p.URL, pages: pages}

	stop := c.start(b.ctx)
	first := load(8 * time.Second) // the crawler uses up the credit that each reader has
	var person float64
	var reading sync.WaitGroup
	reading.Go(func() { person = slowestPage(b.ctx, t, p.URL, pages[len(pages)-5:]) })
	load(2 * time.Second)
	reading.Wait()
	stop()

	var alone, beside harness.Samples
	before := c.served.Load()
	for range b.rounds {
		alone = append(alone, load(b.seconds))
		stop := c.start(b.ctx)
		load(time.Second / 2) // the crawler spends the credit of the last round
		beside = append(beside, load(b.seconds))
		stop()
	}
	served := c.served.Load() - before
	if served == 0 {
		t.Error("the crawler got no page")
	}
	name := fmt.Sprintf("%d .mod/s beside a crawler with %d connections, ", downloadRate, crawlers)
	b.add(harness.Row{What: name + "p99 ms (peer: without)", Peer: alone, Mirror: beside, Aim: ratioAtMost(1.5)})
	b.add(harness.Row{What: name + "p99 ms in its first 8 s", Mirror: harness.Samples{first}})
	b.add(harness.Row{What: name + "its pages per round", Mirror: harness.Samples{float64(served) / float64(b.rounds)}})
	b.add(harness.Row{What: name + "slowest of a person's 5 pages, ms", Mirror: harness.Samples{person}})
}

// addCrawled adds modules with two versions, and packages of 10 to 200 KB. It returns the paths of
// their zips and go.mod files, and those of their pages in a random order.
func addCrawled(site *harness.Site) (zips, mods, pages []string) {
	for i := range crawlModules {
		path := fmt.Sprint("example.com/crawled", i)
		for minor := range 2 {
			version := fmt.Sprintf("v1.%d.0", minor)
			at := path + "@" + version
			archive := at + "\n-- README.md --\n# Title\n\nSome *words*.\n"
			for _, types := range []int{3, 10, 60} {
				archive += fmt.Sprintf("-- p%d/api.go --\n%s", types, generatedAPI(types+minor))
				pages = append(pages, fmt.Sprintf("/pkg/%s/p%d", at, types), fmt.Sprintf("/src/%s/p%d/api.go", at, types))
			}
			site.Add(archive)
			zips, mods = append(zips, "/"+path+"/@v/"+version+".zip"), append(mods, "/"+path+"/@v/"+version+".mod")
			pages = append(pages, "/modules/"+at, "/src/"+at+"/")
		}
		pages = append(pages, "/diff/"+path, "/dependents/"+path, "/modules/"+path+"?tab=versions")
	}
	rand.New(rand.NewPCG(1, 2)).Shuffle(len(pages), func(i, j int) { pages[i], pages[j] = pages[j], pages[i] })
	return zips, mods, pages
}

// steadyP99 starts downloads on a schedule, however long the earlier ones take, and returns their p99
// in ms. This process collects no garbage meanwhile, because its pauses would hide the mirror's.
func steadyP99(ctx context.Context, t *testing.T, client *http.Client, base string, paths []string, d time.Duration) float64 {
	runtime.GC()
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	times, begin := make([]float64, int(d.Seconds()*downloadRate)), time.Now()
	var wg sync.WaitGroup
	for i := range times {
		time.Sleep(time.Until(begin.Add(time.Duration(i) * time.Second / downloadRate)))
		sent := time.Now()
		wg.Go(func() {
			report(t, discardPage(ctx, client, base+paths[i%len(paths)]))
			times[i] = time.Since(sent).Seconds() * 1e3
		})
	}
	wg.Wait()
	slices.Sort(times)
	return times[len(times)*99/100]
}

// slowestPage reads pages from another address than the crawler's, and returns the longest time in ms.
func slowestPage(ctx context.Context, t *testing.T, base string, pages []string) (ms float64) {
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	client := &http.Client{Transport: &http.Transport{DialContext: dialer.DialContext}}
	defer client.CloseIdleConnections()
	for _, path := range pages {
		begin := time.Now()
		report(t, discardPage(ctx, client, base+path))
		ms = max(ms, time.Since(begin).Seconds()*1e3)
	}
	return ms
}

// crawl asks for pages in a circle.
type crawl struct {
	base          string
	pages         []string
	asked, served atomic.Int64
}

func (c *crawl) start(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: crawlers}}
	var wg sync.WaitGroup
	for range crawlers {
		wg.Go(func() {
			for ctx.Err() == nil {
				if discardPage(ctx, client, c.base+c.pages[int(c.asked.Add(1))%len(c.pages)]) == nil {
					c.served.Add(1)
				}
			}
		})
	}
	return func() {
		cancel()
		wg.Wait()
		client.CloseIdleConnections()
	}
}

// discardPage reads a whole answer, which must have the status 200.
func discardPage(ctx context.Context, client *http.Client, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if _, err = io.Copy(io.Discard, resp.Body); err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", url, resp.Status)
	}
	return err
}
