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

	"modmirror/cmd/internal/api"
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
// If SignIn opens the browser itself, it also listens on a loopback port. After the user approves,
// the mirror redirects the browser to that port with a secret, called the proof, which SignIn needs
// to collect the token. An attacker who gets a victim to approve a login link gains nothing,
// because the proof is delivered to the victim's machine.
func (l *Login) SignIn(ctx context.Context, opts SignIn) error {
	host, _ := os.Hostname()
	request := api.DeviceStart{
		Label:    cmp.Or(host, "laptop"),
		Lifetime: int64(opts.Lifetime / time.Second),
		Admin:    l.Admin,
	}

	proofs := make(chan string, 4)
	if opts.Browser != nil {
		// If we cannot listen for the browser's redirect, the user has to type the code instead.
		if ln, err := net.Listen("tcp", "127.0.0.1:0"); err == nil {
			stop := receiveProofs(ln, proofs)
			defer stop()
			request.Port = uint16(ln.Addr().(*net.TCPAddr).Port)
		}
	}

	device, err := api.StartLogin.Call(ctx, l, request)
	if s := Status(err); s == http.StatusNotFound || s == http.StatusMethodNotAllowed {
		return fmt.Errorf("%s offers no login: check the address, or ask its operator for a token (%w)", l.Endpoint(), err)
	}
	if err != nil {
		return err
	}

	link := device.URLComplete
	isWebLink := strings.HasPrefix(link, "https://") || strings.HasPrefix(link, "http://")
	if isWebLink && opts.Browser != nil && opts.Browser(link) == nil {
		fmt.Fprint(opts.Out, "Confirm the login in your browser. If none opens, go to")
	} else {
		fmt.Fprint(opts.Out, "In a browser on any machine, go to")
	}
	fmt.Fprintf(opts.Out, "\n\n    %s\n\nand enter the code %s\n\n", Printable(device.URL), Printable(device.UserCode))

	ctx, cancel := context.WithTimeoutCause(ctx, time.Duration(device.ExpiresIn)*time.Second, errExpired)
	defer cancel()
	interval := max(time.Duration(device.Interval)*time.Second, time.Second)
	return l.poll(ctx, device.DeviceCode, interval, proofs, opts.Out)
}

var errExpired = errors.New("the code has expired: run modmirror login again")

// poll queries the mirror until the user approves or denies the login, and stores the new token. It
// keeps trying while the mirror is unavailable.
func (l *Login) poll(ctx context.Context, code string, interval time.Duration,
	proofs <-chan string, out io.Writer) error {
	request := api.DevicePoll{DeviceCode: code}
	lastMessage := "" // the last error that the user has seen

	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case proof := <-proofs:
			request.Proof = proof
		case <-time.After(interval):
		}

		response, err := api.PollLogin.Call(ctx, l, request)
		switch {
		case isPermanent(err):
			return err
		case err != nil:
			if ctx.Err() == nil && err.Error() != lastMessage {
				lastMessage = err.Error()
				fmt.Fprintf(out, "Still waiting: %v\n", err)
			}
		case response.State == api.LoginApproved:
			token := cmp.Or(response.DeviceToken, &api.DeviceToken{}).Secret
			if token == "" || strings.Contains(token, " ") || Printable(token) != token {
				return fmt.Errorf("%s sent a malformed token", l.Endpoint())
			}
			if l.Admin && !response.Admin {
				fmt.Fprintln(out,
					"The token has no admin role. Only an admin can grant it, from a browser with this machine's IP address.")
			}
			l.Token = token
			return nil
		case response.State == api.LoginDenied:
			return errors.New("the login was declined in the browser")
		case response.State == api.LoginExpired:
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

// Browser returns a function that opens a page in the user's browser. Unless $BROWSER is set, it
// returns nil in an SSH session or if there is no display.
func Browser() func(url string) error {
	var command []string
	name := os.Getenv("BROWSER")
	switch {
	case name != "":
		command = []string{name}
		if _, err := exec.LookPath(name); err != nil {
			command = strings.Fields(name) // assume that $BROWSER includes arguments
		}
	case os.Getenv("SSH_CONNECTION") != "" || os.Getenv("SSH_TTY") != "":
		return nil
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
