package stall

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"testing"

	"modmirror/mirror/mirrortest/poll"
)

// kernelOnlyFile can be sent with sendfile, but not read.
type kernelOnlyFile struct{ *os.File }

func (kernelOnlyFile) Read([]byte) (int, error) { return 0, errors.New("sendfile was not used") }

func TestSendfileContinuesAfterClientHasPaused(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	client, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	accepted, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}

	conn := NewConn(accepted)
	f, want := randomFile(t, 16<<20) // more than the kernel buffers
	go func() {
		defer conn.Close()
		if _, err := conn.ReadFrom(io.LimitReader(kernelOnlyFile{f}, int64(len(want)))); err != nil {
			t.Error(err)
		}
	}()

	poll.WaitFor(t, "the first attempt has ended", func() bool { return conn.busyTime() > 0 })
	if got, err := io.ReadAll(client); err != nil || !bytes.Equal(got, want) {
		t.Errorf("got %d bytes, %v; want the %d of the file", len(got), err, len(want))
	}
}
