package git

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"strconv"
	"sync"
	"time"

	"modmirror/mirror/base/egress"
)

// The mirror relays the fetch of a single commit over its kept connection. git speaks protocol 2 to a
// socket (git-remote-fd(1)), and the mirror turns each of its commands into a request. git still
// negotiates, and verifies the pack. It fetches by hash, so it does not list the refs again:
//
//	git's own connection    TCP, TLS, info/refs, ls-refs, fetch
//	the relay               info/refs, fetch
//
// After any failure, the retry uses git's own connection, and fetches by name.

// relayError is the failure of a relayed fetch, which git may not have with its own connection.
type relayError struct{ error }

func (e relayError) Unwrap() error { return e.error }

func isRelayError(err error) bool { return errors.As(err, new(relayError)) }

// mayRelay reports whether the kept connection has worked for the repository's last listing, and for
// the host's recent fetches.
func (r *remote) mayRelay() bool {
	r.mu.Lock()
	isListedOverHTTP := r.isListedOverHTTP
	r.mu.Unlock()

	v := r.source.service(r.origin)
	v.mu.Lock()
	defer v.mu.Unlock()
	return canRelay && isListedOverHTTP && !time.Now().Before(v.noRelayUntil)
}

// noteOnlyGitFetches records that git has fetched a commit right after the relay could not. The host
// may lack protocol 2, or refuse a hash.
func (v *service) noteOnlyGitFetches() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.noRelayUntil = time.Now().Add(leaveHostFor)
}

// withRelay calls fetch, which must run git fetch with the call that it gets. If that git fails, the
// error is a [relayError].
func (r *remote) withRelay(ctx context.Context, c call, fetch func(call) error) error {
	client, err := r.newHTTPClient(ctx, c)
	if err != nil {
		return relayError{err}
	}
	ours, gits, err := socketPair()
	if err != nil {
		return relayError{err}
	}
	defer gits.Close()

	relayCtx, stop := context.WithCancel(ctx)
	defer stop()
	var relaying sync.WaitGroup
	var relayErr error
	relaying.Go(func() {
		defer ours.Close() // this ends a git that still waits for a response
		relayErr = client.relay(relayCtx, ours)
	})

	c.url, c.socket, c.env = "fd::3", gits, append(c.env, "GIT_ALLOW_PROTOCOL=fd")
	err = fetch(c)
	stop()
	ours.Close()
	relaying.Wait()

	if !gitFailed(err) {
		return err
	}
	return relayError{errors.Join(err, relayErr)}
}

// relay sends the host's capabilities to git, and then serves its commands until it has finished.
func (c *httpClient) relay(ctx context.Context, git *os.File) error {
	if err := c.relayResponse(ctx, nil, func(body io.Reader) error { return copyCapabilities(git, body) }); err != nil {
		return err
	}

	ctx = egress.WithLargeResponse(ctx)
	for commands := bufio.NewReader(git); ; {
		var command bytes.Buffer
		if err := copyMessage(&command, commands); err != nil {
			return err
		}
		if command.String() == flushPacket {
			return nil
		}

		err := c.relayResponse(ctx, command.Bytes(), func(body io.Reader) error { return copyResponse(git, body) })
		if err != nil {
			return err
		}
	}
}

// relayResponse sends a command, or git's first request if that is nil, and passes the response to
// forward.
func (c *httpClient) relayResponse(ctx context.Context, command []byte, forward func(io.Reader) error) error {
	req, wantType, err := c.newRequest(ctx, protocol2, command)
	if err != nil {
		return err
	}
	req.Header.Set("Accept-Encoding", "identity") // a compressing proxy would hold back keep-alives

	resp, err := c.via.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	switch {
	case resp.StatusCode == http.StatusUnauthorized:
		return errUnauthorized
	case resp.StatusCode != http.StatusOK, !hasType(resp, wantType):
		return unusualError{}
	}
	return forward(bufio.NewReader(resp.Body))
}

const (
	flushPacket = "0000"
	// maxCapabilities limits the response to the relay's first request, which has about 200 bytes.
	maxCapabilities = 64 << 10
)

// copyCapabilities copies the response to git's first request, without the header that only HTTP has.
// It fails unless the host speaks protocol 2.
func copyCapabilities(to io.Writer, body io.Reader) error {
	response, err := io.ReadAll(io.LimitReader(body, maxCapabilities))
	if err != nil {
		return err
	}

	response = bytes.TrimPrefix(response, []byte("001e# service=git-upload-pack\n"+flushPacket))
	first, err := newPacketReader(bytes.NewReader(response), func() {}).next()
	if err != nil {
		return err
	}
	if first != "version 2" {
		return errUnexpectedPacket
	}
	return copyResponse(to, bytes.NewReader(response))
}

// copyResponse copies a response, which must be one message. git cannot see where a response ends, so
// it would wait for the rest of an incomplete one.
func copyResponse(to io.Writer, body io.Reader) error {
	if err := copyPackets(to, body); err != nil {
		return err
	}

	// With the last packet, git would finish and cancel the request. HTTP/1.1 keeps the connection only
	// if the response has ended by then.
	if _, err := io.ReadFull(body, make([]byte, 1)); err != io.EOF {
		return errors.Join(errUnexpectedPacket, err)
	}
	_, err := io.WriteString(to, flushPacket)
	return err
}

// copyMessage copies packets up to and including a flush packet.
func copyMessage(to io.Writer, from io.Reader) error {
	if err := copyPackets(to, from); err != nil {
		return err
	}
	_, err := io.WriteString(to, flushPacket)
	return err
}

// copyPackets copies packets as they arrive, until it has read a flush packet. Package pktline does
// not know the delimiter of protocol 2.
func copyPackets(to io.Writer, from io.Reader) error {
	const headerSize = len(flushPacket)
	packet := make([]byte, 1<<16)

	for {
		if _, err := io.ReadFull(from, packet[:headerSize]); err != nil {
			return err
		}
		length, err := strconv.ParseUint(string(packet[:headerSize]), 16, 16)
		if err != nil {
			return errUnexpectedPacket
		}
		if length == 0 {
			return nil
		}

		size := max(int(length), headerSize) // a delimiter has the length 1
		if _, err := io.ReadFull(from, packet[headerSize:size]); err != nil {
			return err
		}
		if _, err := to.Write(packet[:size]); err != nil {
			return err
		}
	}
}
