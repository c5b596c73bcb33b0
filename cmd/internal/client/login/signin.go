package login

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"
)

// SignIn holds the options for [Login.SignIn].
type SignIn struct {
	Lifetime time.Duration // lifetime of the token; 0 means the mirror's default
	// Browser opens a URL in the user's browser. If it is nil, the user has to type a code instead.
	Browser func(url string) error
	Out     io.Writer // where instructions for the user are printed
}

// SignIn obtains a new personal token using the mirror's device authorization flow. It blocks until
// the user approves or denies the login in a browser, or the code expires.
//
// If SignIn opens the browser itself, the mirror redirects it to a loopback port with a secret,
// called the proof. The mirror issues no token without it, so an attacker gains nothing by sending
// their own login link to a victim.
func (l *Login) SignIn(ctx context.Context, o SignIn) error {
	host, _ := os.Hostname()
	start := map[string]any{"label": cmp.Or(host, "laptop"), "lifetime": int64(o.Lifetime / time.Second),
		"admin": l.Admin}

	proofs := make(chan string, 4)
	if o.Browser != nil {
		// If we cannot listen for the browser's redirect, the user has to type the code instead.
		if ln, err := net.Listen("tcp", "127.0.0.1:0"); err == nil {
			stop := receiveProofs(ln, proofs)
			defer stop()
			start["port"] = ln.Addr().(*net.TCPAddr).Port
		}
	}

	var started struct {
		DeviceCode, UserCode, URL, URLComplete string
		Interval, ExpiresIn                    int
	}
	err := l.Ask(ctx, "/v1/device", start, &started)
	if s := Status(err); s == http.StatusNotFound || s == http.StatusMethodNotAllowed {
		return fmt.Errorf("%s offers no login: check the address, or ask its operator for a token (%w)", l.URL, err)
	}
	if err != nil {
		return err
	}

	link := started.URLComplete
	isWebLink := strings.HasPrefix(link, "https://") || strings.HasPrefix(link, "http://")
	if isWebLink && o.Browser != nil && o.Browser(link) == nil {
		fmt.Fprint(o.Out, "Confirm the login in your browser. If none opens, go to")
	} else {
		fmt.Fprint(o.Out, "In a browser on any machine, go to")
	}
	fmt.Fprintf(o.Out, "\n\n    %s\n\nand enter the code %s\n\n", Printable(started.URL), Printable(started.UserCode))

	ctx, cancel := context.WithTimeoutCause(ctx, time.Duration(started.ExpiresIn)*time.Second, errExpired)
	defer cancel()
	return l.poll(ctx, started.DeviceCode, max(time.Duration(started.Interval)*time.Second, time.Second), proofs, o.Out)
}

var errExpired = errors.New("the code has expired: run modmirror login again")

// poll queries the mirror until the user approves or denies the login, and stores the new token. It
// keeps trying while the mirror is unavailable.
func (l *Login) poll(ctx context.Context, code string, interval time.Duration,
	proofs <-chan string, out io.Writer) error {
	request := map[string]string{"deviceCode": code}
	reported := "" // the last error that the user has seen

	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case proof := <-proofs:
			request["proof"] = proof
		case <-time.After(interval):
		}

		var polled struct {
			State, Token string
			Admin        bool
		}
		err := l.Ask(ctx, "/v1/device/poll", request, &polled)
		switch status := Status(err); {
		case status >= 300 && status < 500 && status != http.StatusTooManyRequests:
			return err
		case err != nil:
			if ctx.Err() == nil && err.Error() != reported {
				reported = err.Error()
				fmt.Fprintf(out, "Still waiting: %v\n", err)
			}
		case polled.State == "approved":
			if polled.Token == "" || strings.Contains(polled.Token, " ") || Printable(polled.Token) != polled.Token {
				return fmt.Errorf("%s sent a malformed token", l.URL)
			}
			if l.Admin && !polled.Admin {
				fmt.Fprintln(out,
					"The token has no admin role. Only an admin can give it, in a browser at this machine's address.")
			}
			l.Token = polled.Token
			return nil
		case polled.State == "denied":
			return errors.New("the login was declined in the browser")
		case polled.State == "expired":
			return errExpired
		}
	}
}

// receiveProofs serves the local page to which the mirror redirects the user's browser. It sends
// the secret in the redirect's "proof" parameter to the channel. The server runs until stop is
// called.
func receiveProofs(ln net.Listener, proofs chan<- string) (stop func()) {
	server := &http.Server{ReadHeaderTimeout: 10 * time.Second}
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		proof := r.URL.Query().Get("proof")
		if proof == "" {
			http.NotFound(w, r)
			return
		}

		const text = "modmirror login has your answer. Close this tab, and go back to the terminal.\n"
		w.Header().Set("Content-Length", fmt.Sprint(len(text)))
		fmt.Fprint(w, text)
		// Flush the page first. Delivering the proof completes the login, which closes this server.
		_ = http.NewResponseController(w).Flush()

		select {
		case proofs <- proof:
		default:
		}
	})

	go server.Serve(ln)
	return func() { _ = server.Close() }
}

// Browser returns a function that opens a page in the user's browser. It returns nil over ssh and
// without a display, unless BROWSER names a program.
func Browser() func(url string) error {
	var command []string
	switch name := os.Getenv("BROWSER"); {
	case name != "":
		command = []string{name}
		if _, err := exec.LookPath(name); err != nil {
			command = strings.Fields(name) // assume that $BROWSER includes arguments
		}
	case os.Getenv("SSH_CONNECTION") != "" || os.Getenv("SSH_TTY") != "":
	case runtime.GOOS == "darwin":
		command = []string{"open"}
	case runtime.GOOS == "windows":
		command = []string{"rundll32", "url.dll,FileProtocolHandler"}
	case os.Getenv("DISPLAY") != "" || os.Getenv("WAYLAND_DISPLAY") != "":
		command = []string{"xdg-open"}
	}
	if len(command) == 0 {
		return nil
	}

	return func(url string) error {
		cmd := exec.Command(command[0], append(command[1:], url)...)
		if err := cmd.Start(); err != nil {
			return err
		}
		go cmd.Wait() // some browsers run until their window is closed
		return nil
	}
}
