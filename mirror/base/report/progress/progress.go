// Package progress shows the progress of a command.
package progress

import (
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"
)

// Bar is a progress bar on a terminal. The zero value shows nothing. It is safe for concurrent use.
type Bar struct {
	w        io.Writer
	terminal bool

	mu     sync.Mutex // guards the fields below, and writes to w
	bar    *progressbar.ProgressBar
	logged time.Time // when Report last wrote a line
}

// New returns a Bar that writes to w.
func New(w io.Writer) *Bar {
	f, ok := w.(*os.File)
	return &Bar{w: w, terminal: ok && term.IsTerminal(int(f.Fd())), logged: time.Now()}
}

// Stage starts a new bar with the given number of steps. A total of -1 means that the number is
// unknown.
func (p *Bar) Stage(name string, total int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stage(name, total)
}

func (p *Bar) stage(name string, total int) {
	if !p.terminal {
		return
	}

	p.done()
	p.bar = progressbar.NewOptions(total,
		progressbar.OptionSetWriter(p.w),
		progressbar.OptionSetDescription(name),
		progressbar.OptionShowCount(),
		progressbar.OptionThrottle(100*time.Millisecond),
		progressbar.OptionClearOnFinish(),
	)
}

// Set shows that n steps are done.
func (p *Bar) Set(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.set(n)
}

func (p *Bar) set(n int) {
	if p.bar != nil {
		_ = p.bar.Set(n) // a closed terminal must not stop the work
	}
}

// Done removes the bar, so that other output can follow.
func (p *Bar) Done() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done()
}

func (p *Bar) done() {
	if p.bar != nil {
		_ = p.bar.Finish()
		p.bar = nil
	}
}

// Versions shows how many module versions are done, and starts a bar if needed. Without a terminal,
// it writes a line every 10 s, so that the log of a long job shows progress.
func (p *Bar) Versions(done, total int) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.bar == nil {
		p.stage("versions", total)
	}
	p.report("versions", done, total)
}

// Report is like [Bar.Versions] for another unit, but starts no bar.
func (p *Bar) Report(unit string, done, total int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.report(unit, done, total)
}

func (p *Bar) report(unit string, done, total int) {
	p.set(done)

	if p.terminal || time.Since(p.logged) < 10*time.Second {
		return
	}

	p.logged = time.Now()
	if total < done { // the total is unknown
		fmt.Fprintf(p.w, "%d %s\n", done, unit)
	} else {
		fmt.Fprintf(p.w, "%d of %d %s\n", done, total, unit)
	}
}

// Println writes a line in place of the bar. The next step draws the bar again.
func (p *Bar) Println(line string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.bar != nil {
		_ = p.bar.Clear()
	}
	if p.w != nil {
		fmt.Fprintln(p.w, line)
	}
}
