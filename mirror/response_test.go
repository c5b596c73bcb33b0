package mirror

import (
	"errors"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"
)

// failingCopy is a connection whose copy of a file ends after no bytes, with err.
type failingCopy struct {
	http.ResponseWriter
	err error
}

func (f failingCopy) ReadFrom(io.Reader) (int64, error) { return 0, f.err }

// A write can fail before the server notices that the client is gone. That is no fault of the disk.
func TestShortAnswerBlamesTheRightSide(t *testing.T) {
	sendfile := func(number syscall.Errno) error {
		return &net.OpError{Op: "readfrom", Err: os.NewSyscallError("sendfile", number)}
	}
	for err, disk := range map[error]bool{
		nil:                   true, // the file has shrunk
		sendfile(syscall.EIO): true,
		&fs.PathError{Op: "read", Err: syscall.EIO}: true,
		sendfile(syscall.EPIPE):                     false,
		sendfile(syscall.ECONNRESET):                false,
		sendfile(syscall.EHOSTUNREACH):              false,
		os.ErrDeadlineExceeded:                      false,
		errors.New("http2: stream closed"):          false,
	} {
		w := &response{ResponseWriter: failingCopy{httptest.NewRecorder(), err}}
		w.request = httptest.NewRequest(http.MethodGet, "/", nil)
		if err := w.serveContent(strings.NewReader("a zip")); err != nil {
			t.Fatal(err)
		}
		if w.isTruncated() != disk {
			t.Errorf("after %v: the disk is blamed: %v, want %v", err, !disk, disk)
		}
	}
}
