package gate

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
)

// dripping sends n bytes, one at a time.
type dripping struct {
	pause time.Duration
	n     int
}

func (d *dripping) Read(b []byte) (int, error) {
	if d.n--; d.n < 0 {
		return 0, io.EOF
	}
	time.Sleep(d.pause)
	return copy(b, "x"), nil
}

// Reading from a node that hangs or sends too slowly fails. The time that the reader itself takes
// does not count.
func TestTimedBody(t *testing.T) {
	const size = 10 * minTransferRate
	read := func(body io.Reader, pause time.Duration) (time.Duration, error) {
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		start := time.Now()
		p := NewTimedBody(ctx, body, size)
		defer p.Close()
		b := make([]byte, 1<<10)
		for {
			_, err := p.Read(b)
			if err != nil {
				return time.Since(start), err
			}
			time.Sleep(pause)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		hang, end := io.Pipe()
		took, err := read(hang, 0)
		if took != TransferStall || !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("hangs: %v after %v", err, took)
		}
		end.Close()
		drip := &dripping{pause: TransferStall / 2, n: 1 << 20}
		if took, err = read(drip, 0); took != TransferTime(size) || !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("drips: %v after %v, want %v", err, took, TransferTime(size))
		}
		if took, err = read(bytes.NewReader(make([]byte, size)), time.Minute); err != io.EOF {
			t.Errorf("we are slow: %v after %v", err, took)
		}
		time.Sleep(time.Hour) // let the drip end
	})
}
