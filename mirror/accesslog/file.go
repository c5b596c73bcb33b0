package accesslog

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"
)

const (
	maxBatch  = 64 << 10 // size in bytes at which a batch of lines is full
	warnEvery = time.Minute
)

var errDelayed = errors.New("it was too slow, or an earlier write failed")

// run writes the queued lines to out until Close is called and the queue is empty.
func (l *Log) run(out io.WriteCloser) {
	defer close(l.closed)
	defer out.Close()

	var (
		batch       bytes.Buffer
		lastWarning time.Time
		reported    int64 // how many dropped lines we have already warned about
	)
	health := l.config.Health

	for l.collect(&batch) {
		n, err := health.Write(out, batch.Bytes())
		if err != nil {
			health.Drop(bytes.Count(batch.Bytes()[n:], []byte("\n")))
		}

		if dropped := health.Dropped(); dropped > reported && time.Since(lastWarning) >= warnEvery {
			l.config.Log.Warn("the access log cannot be written, and lines are dropped", "lines", dropped-reported,
				"err", cmp.Or(err, errDelayed))
			lastWarning = time.Now()
			reported = dropped
		}
		batch.Reset()
	}
}

// collect waits for a line, and encodes it and the lines queued behind it into batch. It returns
// false if the log is closed and no line is left.
func (l *Log) collect(batch *bytes.Buffer) bool {
	encoder := json.NewEncoder(batch)
	encode := func(ln *line) {
		l.config.redact(ln)
		_ = encoder.Encode(ln) // a line can always be encoded
	}

	select {
	case ln := <-l.queue:
		encode(ln)
	case <-l.closing:
	}

	for len(l.queue) > 0 && batch.Len() < maxBatch {
		encode(<-l.queue)
	}
	return batch.Len() > 0
}

// output appends to a file. Before each write it checks whether the file was renamed or deleted,
// and reopens it if so. Log rotation therefore needs no signal.
type output struct {
	name        string // the file name; empty for standard output
	file        *os.File
	partialLine bool // whether the last write stopped in the middle of a line
}

func openOutput(name string) (*output, error) {
	if name == "-" {
		// Without a handler, SIGPIPE kills the node when the reader of a pipe exits.
		signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
		return &output{file: os.Stdout}, nil
	}

	o := &output{name: name}
	if err := o.reopen(); err != nil && !isPipeWithoutReader(name, err) {
		return nil, err
	}
	return o, nil
}

// isPipeWithoutReader reports whether opening a named pipe failed for lack of a reader. A later
// write may then succeed.
func isPipeWithoutReader(name string, openErr error) bool {
	info, err := os.Stat(name)
	return errors.Is(openErr, syscall.ENXIO) && err == nil && info.Mode()&os.ModeNamedPipe != 0
}

func (o *output) reopen() error {
	// Without O_NONBLOCK, opening a named pipe would block until the pipe has a reader.
	f, err := os.OpenFile(o.name, os.O_WRONLY|os.O_APPEND|os.O_CREATE|syscall.O_NONBLOCK, 0o640)
	if err != nil {
		return err
	}

	_ = o.Close() // any write error has been reported already
	o.file = f
	o.partialLine = false
	return nil
}

func (o *output) isRotated() bool {
	if o.name == "" {
		return false
	}
	named, nameErr := os.Stat(o.name)
	open, openErr := o.file.Stat()
	return errors.Join(nameErr, openErr) != nil || !os.SameFile(named, open)
}

func (o *output) Write(lines []byte) (int, error) {
	if o.isRotated() {
		if err := o.reopen(); err != nil {
			return 0, err
		}
	}

	if o.partialLine {
		if _, err := o.file.WriteString("\n"); err != nil {
			return 0, err
		}
	}

	n, err := o.file.Write(lines)
	o.partialLine = n > 0 && lines[n-1] != '\n'
	return n, err
}

func (o *output) Close() error {
	if o.name == "" || o.file == nil {
		return nil
	}
	return o.file.Close()
}
