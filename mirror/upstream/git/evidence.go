package git

import (
	"errors"
	"net/http"
	"regexp"
	"sync"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
)

// A client gets the last commit of a branch only on evidence of an outage: no connection, a broken
// one, silence, a 5xx, or a missing mount. After any other failure, developers may still be pushing.
// Each forge refuses in its own words, so only the messages of ssh, curl and git count as evidence.

// declinedError is a failure that shows no outage. It matches [artifact.ErrMayHaveMoved].
type declinedError struct{ error }

func (e declinedError) Unwrap() []error { return []error{e.error, artifact.ErrMayHaveMoved} }

func isDeclined(err error) bool { return errors.As(err, &declinedError{}) }

var (
	// sshOutageText matches OpenSSH's messages. A host may refuse a user and then hang up, so a closed
	// connection counts only if no message precedes it.
	sshOutageText = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`ssh: (connect to host|Could not resolve hostname)|` +
			`(kex|ssh)_exchange_identification: |banner exchange|ssh_dispatch_run_fatal: |` +
			`Timeout, server \S+ not responding|Connection to \S+ port \d+ timed out|` +
			`^(Connection (closed|reset) by |Connection to \S+ closed by remote host|Read from remote host |` +
			`client_loop: send disconnect|packet_write_wait: |fatal: the remote end hung up unexpectedly)`)
	})

	// httpOutageText matches the messages and codes (libcurl-errors(3)) that git passes on from curl.
	httpOutageText = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`RPC failed; (HTTP 5\d\d|(HTTP 200 )?curl (5|6|7|16|18|28|35|52|55|56|92) )|` +
			`fatal: unable to access '[^']*': .*((error:|response|code) 5\d\d|[Cc]onnect|resolve|timed out|` +
			`too slow|Empty reply|(Recv|Send) failure|transfer closed|not closed cleanly|unexpected eof|` +
			`CONNECT aborted|Error in the (pull|push) function)`)
	})
)

// markByText marks a failure of git as transient, and as declined unless its text shows an outage.
func markByText(gitErr error, outage *regexp.Regexp) error {
	if e, ok := errors.AsType[*runError](gitErr); ok && outage.MatchString(e.raw) {
		return retry.Mark(gitErr)
	}
	return retry.Mark(declinedError{gitErr})
}

// markByStatus is like [retry.MarkStatus], but a 408 shows no outage.
func markByStatus(err error, status int, header http.Header) error {
	if status == http.StatusRequestTimeout {
		err = declinedError{err}
	}
	return retry.MarkStatus(err, status, header)
}
