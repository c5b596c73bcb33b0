package harness

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"
)

// Process is a "modmirror serve" subprocess.
type Process struct {
	URL     string
	Client  *http.Client // client for requests to the process; nil means the default
	Cmd     *exec.Cmd
	logFile string        // receives standard output and standard error
	Exited  chan struct{} // closed when the process has exited
	Err     error         // the result of Cmd.Wait; valid once Exited is closed
}

// StartProcess runs "modmirror serve" on a free loopback port, and waits until /readyz returns 200.
func StartProcess(bin, dir, logFile string, env, args []string) (*Process, error) {
	addr, err := FreeAddress()
	if err != nil {
		return nil, err
	}

	p, err := Launch(bin, dir, logFile, addr, env, args)
	if err != nil {
		return nil, err
	}

	if err := p.WaitReady(30 * time.Second); err != nil {
		p.Kill()
		return nil, err
	}
	return p, nil
}

// Launch starts "modmirror serve" listening on addr, without waiting for it to become ready.
func Launch(bin, dir, logFile, addr string, env, args []string) (*Process, error) {
	return LaunchAt(nil, bin, dir, logFile, addr, env, args)
}

// LaunchAt is like [Launch], but runs on the given machine, or locally if that is nil.
func LaunchAt(at machine, bin, dir, logFile, addr string, env, args []string) (*Process, error) {
	out, err := os.OpenFile(logFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer out.Close()

	p := &Process{URL: "http://" + addr, logFile: logFile, Exited: make(chan struct{})}
	if !slices.Contains(args, "--peer-listen") { // the default port would collide with other tests
		args = append([]string{"--peer-listen", "127.0.0.1:0"}, args...)
	}
	args = append([]string{"serve", "--listen", addr}, args...)

	if at == nil {
		p.Cmd = exec.Command(bin, args...)
	} else {
		p.Cmd = at.Command(context.Background(), bin, args...)
		p.Client = at.Client()
	}
	p.Cmd.Dir = dir
	p.Cmd.Env = env
	p.Cmd.Stdout, p.Cmd.Stderr = out, out

	if err := p.Cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		p.Err = p.Cmd.Wait()
		close(p.Exited)
	}()
	return p, nil
}

// WaitReady polls /readyz until it returns 200, the process exits, or the timeout expires.
func (p *Process) WaitReady(limit time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()

	for {
		if status, _ := getStatus(ctx, p.HTTP(), p.URL+"/readyz"); status == http.StatusOK {
			return nil
		}

		select {
		case <-p.Exited:
			return fmt.Errorf("modmirror serve ended: %v\n%s", p.Err, p.Output())
		case <-ctx.Done():
			return fmt.Errorf("modmirror serve is not ready after %v\n%s", limit, p.Output())
		case <-tick.C:
		}
	}
}

// HTTP returns the client to use for requests to the process.
func (p *Process) HTTP() *http.Client { return cmp.Or(p.Client, http.DefaultClient) }

// Output returns the log of the process so far.
func (p *Process) Output() string {
	b, _ := os.ReadFile(p.logFile) // a missing log is empty
	return string(b)
}

// Kill sends SIGKILL, and waits until the process has exited.
func (p *Process) Kill() {
	_ = p.Cmd.Process.Kill() // the process may have exited already
	<-p.Exited
}

// Stop shuts the process down gracefully with SIGTERM, and returns its exit error.
func (p *Process) Stop(limit time.Duration) error {
	if err := p.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		return err
	}

	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-p.Exited:
		return p.Err
	case <-timer.C:
		p.Kill()
		return fmt.Errorf("did not end within %v of SIGTERM\n%s", limit, p.Output())
	}
}

// HTTPStatus sends a GET request and returns the status, or 0 if there was no response.
func HTTPStatus(ctx context.Context, url string) (int, error) {
	return getStatus(ctx, http.DefaultClient, url)
}

func getStatus(ctx context.Context, client *http.Client, url string) (int, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return 0, err
	}
	return resp.StatusCode, resp.Body.Close()
}
