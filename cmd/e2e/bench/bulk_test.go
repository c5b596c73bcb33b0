//go:build bench && linux

package bench

import (
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

// bulk measures commands that move many versions.
type bulk struct {
	*harness.MoveSite
	bench   *bench
	name    string // begins each row
	count   int    // versions
	sources int    // files in each
}

func (b *bench) newBulk(t *testing.T, what string, count, sources int) *bulk {
	site := harness.NewSite(t)
	site.Bin, site.Dir = b.bin, filepath.Join(b.work, fmt.Sprint(what, sources))
	name := fmt.Sprintf("%s of %d versions of %d KB, ", what, count, 3*sources)
	return &bulk{harness.MoveSiteOf(site), b, name, count, sources}
}

func (s *bulk) tenth() int { return max(s.count/10, 1) }

func (s *bulk) startIn(data string) *harness.Process {
	s.Data = filepath.Join(s.Dir, data)
	return s.Start()
}

func (s *bulk) row(what string, peer, mirror harness.Samples, aim harness.Aim) {
	s.bench.add(harness.Row{What: s.name + what, Peer: peer, Mirror: mirror, Aim: aim})
}

func (s *bulk) memoryRows(step string, tenth, all costs) {
	var aim harness.Aim
	if s.tenth() >= 2000 { // fewer versions do not fill the batches and buffers
		aim = ratioAtMost(1.5)
	}

	peer := fmt.Sprintf(", MB (peer: %d versions)", s.tenth())
	s.row(step+"peak RssAnon of the command"+peer, tenth.command, all.command, aim)
	s.row(step+"peak RssAnon of the node"+peer, tenth.node, all.node, aim)
}

// costs has a sample for each run of a command.
type costs struct {
	seconds       harness.Samples
	cpu           harness.Samples // of the command and the node, in ms for each version
	command, node harness.Samples // peak memory, MB
}

func (c *costs) add(o costs) {
	c.seconds, c.cpu = append(c.seconds, o.seconds...), append(c.cpu, o.cpu...)
	c.command, c.node = append(c.command, o.command...), append(c.node, o.node...)
}

// measure runs cmd beside the node p, once all earlier writes have reached the disk.
func (s *bulk) measure(p *harness.Process, cmd *exec.Cmd) costs {
	s.WantExit(s.Command("sync", "-f", "."), 0)
	pids := []int{p.Cmd.Process.Pid}
	before, err := harness.CPUOf(pids)
	report(s.T, err)

	var node, command float64
	start, done := time.Now(), s.launch(cmd)
	for running := true; running; {
		a, _ := harness.MemoryOf(pids, "RssAnon")
		b, _ := harness.MemoryOf([]int{cmd.Process.Pid}, "RssAnon") // 0 once the process has ended
		node, command = max(node, a), max(command, b)

		select {
		case err = <-done:
			running = false
		case <-time.After(50 * time.Millisecond):
		}
	}
	took := time.Since(start)
	if err != nil {
		s.T.Fatal(err)
	}

	after, err := harness.CPUOf(pids)
	report(s.T, err)
	cpu := after - before + cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return costs{harness.Samples{took.Seconds()}, harness.Samples{cpu.Seconds() * 1e3 / float64(s.count)},
		harness.Samples{command}, harness.Samples{node}}
}

// launch starts cmd, and returns the channel of its result.
func (s *bulk) launch(cmd *exec.Cmd) <-chan error {
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Start(); err != nil {
		s.T.Fatal(err)
	}

	done := make(chan error, 1)
	go func() {
		err := cmd.Wait()
		if err != nil {
			err = fmt.Errorf("%s: %w\n%s", cmd, err, lastLines(out.String(), 10))
		}
		done <- err
	}()
	return done
}

// downloadsDuring measures clients in alternating rounds, without and with an import. The node p
// must have the first version.
func (s *bulk) downloadsDuring(p *harness.Process, unloaded costs, args ...string) {
	file, err := s.bench.listFile("import", []string{"/example.com/org0/m0/@v/v1.0.0.zip"})
	report(s.T, err)
	p99 := func(d time.Duration) float64 {
		r, err := s.bench.wrk(&server{url: p.URL, pids: []int{p.Cmd.Process.Pid}}, file, 4, d)
		if err != nil {
			s.T.Fatal(err)
		}
		return r.p99
	}
	commits := func() float64 {
		return harness.MetricIn(s.WantStatus(p, "/metrics", http.StatusOK), "modmirror_replicate_entry_commands_sum")
	}

	var without, during, rate harness.Samples
	length := max(s.bench.seconds, 6*time.Second) // a busy node ends a batch after 5 s
	for range s.bench.rounds {
		without = append(without, p99(s.bench.seconds))

		cmd, before := s.ImportCommand(args...), commits()
		done := s.launch(cmd)
		for commits() < before+2 && len(done) == 0 { // the first commit may be a tree head
			p99(time.Second)
		}

		before = commits()
		latency := p99(length)
		if len(done) > 0 { // the versions are used up
			report(s.T, <-done)
			break
		}

		during = append(during, latency)
		rate = append(rate, (commits()-before)/length.Seconds())
		report(s.T, cmd.Process.Kill())
		<-done
	}

	s.MustStop(p)
	if len(rate) == 0 {
		s.T.Fatal("the import ended within the first round: raise the number of versions")
	}
	s.row(".zip during the import, p99 ms (peer: without)", without, during, ratioAtMost(2))
	fullRate := harness.Samples{float64(s.count) / unloaded.seconds.Median()}
	s.row("under that load, versions/s (peer: without)", fullRate, rate, ratioAtLeast(0.1))
}
