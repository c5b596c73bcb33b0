package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/task"
	"modmirror/sumdb/own"
)

func clusterLocalCommand() *cobra.Command {
	var trial localCluster
	cmd := &cobra.Command{
		Use:   "local [-- flags of serve]",
		Short: "Run an evaluation cluster on this machine",
		Long: `Run a cluster on this machine, one process per node, and print the settings for clients. Kill a node
to see that the others keep serving. Ctrl-C stops all nodes. The next run uses the same data.`,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if trial.Nodes != 1 && trial.Nodes != 3 && trial.Nodes != 5 {
				return config.Errorf("--nodes %d: want 1, 3 or 5", trial.Nodes)
			}
			if file := cmd.Flag("config").Value.String(); file != "" { // pass --config on to the nodes
				args = append([]string{"--config", file}, args...)
			}

			// The printed commands must work in any directory.
			var err error
			if trial.Dir, err = filepath.Abs(trial.Dir); err != nil {
				return fmt.Errorf("--dir: %w", err)
			}
			if err := os.MkdirAll(trial.Dir, 0o750); err != nil {
				return fmt.Errorf("--dir: %w", err)
			}

			settings := settingsOfNodes(args)
			trial.Token = filepath.Join(trial.Dir, config.TokenName)
			trial.Args = args
			trial.out = log.New(cmd.OutOrStdout(), "", 0)
			trial.TLS = settings.ListenCert != ""
			// Ignore the error: the nodes report an invalid key file when they start.
			if keys, _ := own.ReadKeys(settings.OwnSumDB.KeyFiles); len(keys) > 0 {
				trial.GOSUMDB = keys[len(keys)-1].Verifier
			}

			if err := config.EnsureToken(trial.Token); err != nil {
				return err
			}
			return trial.Run(cmd.Context())
		},
	}

	cmd.Flags().StringVar(&trial.Dir, "dir", "./modmirror-cluster",
		"`directory` for the data of the nodes and the cluster token")
	cmd.Flags().IntVar(&trial.Nodes, "nodes", 3, "`1|3|5`: number of nodes")
	cmd.Flags().IntVar(&trial.Port, "port", 3101,
		"client `port` of the first node; the next nodes count up, and internal ports are 100 higher")
	return cmd
}

// settingsOfNodes returns the settings of a node that is started with args. If they are invalid, it
// returns zero values, and the node reports the error.
func settingsOfNodes(args []string) config.Node {
	var c config.Node
	cmd := &cobra.Command{}
	c.Flags(cmd.Flags())
	if cmd.ParseFlags(args) != nil || loadSettings(cmd) != nil {
		return config.Node{}
	}
	return c
}

// localCluster runs a trial cluster on this machine, with one child process for each node.
type localCluster struct {
	Dir   string // parent of the nodes' data directories
	Token string // existing file with the cluster token
	Nodes int
	Port  int      // client port of the first node; internal ports are 100 higher
	Args  []string // extra "serve" flags passed to every node
	TLS   bool     // whether the client ports use HTTPS

	GOSUMDB string // verifier key of the mirror's own checksum database, if any

	executable string      // absolute path of this binary
	out        *log.Logger // receives the output of the nodes
}

func (l *localCluster) name(i int) string       { return fmt.Sprintf("node%d", i+1) }
func (l *localCluster) clientAddr(i int) string { return fmt.Sprintf("localhost:%d", l.Port+i) }
func (l *localCluster) url(i int) string {
	if l.TLS {
		return "https://" + l.clientAddr(i)
	}
	return "http://" + l.clientAddr(i)
}
func (l *localCluster) peerAddr(i int) string { return fmt.Sprintf("localhost:%d", l.Port+100+i) }

// serveArgs returns the command-line arguments for node i. They are also valid for a restart.
func (l *localCluster) serveArgs(i int) []string {
	var peers []string
	for j := range l.Nodes {
		peers = append(peers, l.peerAddr(j))
	}

	args := []string{
		"serve",
		"--node-id", l.name(i),
		"--data-dir", filepath.Join(l.Dir, l.name(i)),
		"--listen", l.clientAddr(i),
		"--peer-listen", l.peerAddr(i),
		"--bootstrap-expect", fmt.Sprint(l.Nodes),
		"--join", strings.Join(peers, ","),
		"--cluster-token-file", l.Token,
	}
	return append(args, l.Args...)
}

// Run starts the nodes and waits until all have exited. It stops them on an interrupt or when ctx
// is cancelled. If a node exits during startup, the others are stopped too, so that their output
// does not hide its error. If a node exits after startup, the others keep running.
func (l *localCluster) Run(ctx context.Context) (err error) {
	if l.executable, err = os.Executable(); err != nil {
		return err
	}

	stop := stopSignals(ctx)
	defer stop.release()
	running, cancel := context.WithCancelCause(stop.graceful)
	defer cancel(nil)

	var allReady atomic.Bool
	var wg sync.WaitGroup
	pids := make([]int, l.Nodes)
	for i := range l.Nodes {
		cmd := l.command(running, stop.immediate, i)
		if err := cmd.Start(); err != nil {
			cancel(fmt.Errorf("start %s: %w", l.name(i), err))
			break
		}
		pids[i] = cmd.Process.Pid
		wg.Go(func() {
			err := l.wait(running, cmd, i)
			if err != nil && !allReady.Load() {
				cancel(err)
			}
		})
	}

	allExited := make(chan struct{})
	go func() {
		wg.Wait()
		close(allExited)
	}()
	if l.waitReady(running) {
		allReady.Store(true)
		l.printUsage(pids, l.findLeader(running))
	}

	select {
	case <-running.Done():
		l.out.Print("\nstopping the nodes; press Ctrl-C again to stop them immediately\n\n")
	case <-allExited:
	}
	<-allExited

	if stop.graceful.Err() != nil { // stopped on request, so exit codes do not matter
		return nil
	}
	return cmp.Or(context.Cause(running), errors.New("all nodes have exited"))
}

// command returns the command that runs node i. Cancelling ctx sends SIGTERM to the process. If the
// kill context is cancelled as well, SIGKILL follows.
func (l *localCluster) command(ctx, kill context.Context, i int) *exec.Cmd {
	cmd := exec.CommandContext(ctx, l.executable, l.serveArgs(i)...)
	cmd.Cancel = func() error {
		context.AfterFunc(kill, func() { _ = cmd.Process.Kill() }) // the process may have exited
		return cmd.Process.Signal(syscall.SIGTERM)
	}
	// Give the node time to shut down. Two minutes exceeds any sensible --drain-timeout for a trial
	// cluster.
	cmd.WaitDelay = 2 * time.Minute
	// Keep the terminal's Ctrl-C from reaching the node. Otherwise our SIGTERM would be its second
	// signal, which would make it exit without a graceful shutdown.
	cmd.SysProcAttr = ownProcessGroup()

	w := &prefixWriter{lines: l.out, prefix: l.name(i) + " | "}
	cmd.Stdout, cmd.Stderr = w, w
	return cmd
}

// wait waits for a node to exit. It returns an error if the node exits before ctx is cancelled.
func (l *localCluster) wait(ctx context.Context, cmd *exec.Cmd, i int) error {
	err := cmd.Wait()
	cmd.Stdout.(*prefixWriter).flush()
	if ctx.Err() != nil {
		return nil
	}

	l.out.Printf("\n%s has exited: %v. To start it again:\n  %s\n\n",
		l.name(i), cmd.ProcessState, printable.Shell(cmd.Args...))
	return fmt.Errorf("%s has exited, see above: %w", l.name(i), cmp.Or(err, errors.New("unexpected exit")))
}

// waitReady waits until all nodes are ready. It returns false if ctx is cancelled, as it is when a
// node exits first.
func (l *localCluster) waitReady(ctx context.Context) bool {
	for i := range l.Nodes {
		for !isReady(ctx, l.url(i)) {
			if !task.Sleep(ctx, 100*time.Millisecond) {
				return false
			}
		}
	}
	return ctx.Err() == nil
}

// noLeader is the result of findLeader if the nodes have elected none in time.
const noLeader = -1

// findLeader returns the index of the leader. A restarted node is ready before the election.
func (l *localCluster) findLeader(ctx context.Context) int {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()

	node := client.Client{Peer: l.peerAddr(0), TokenFile: l.Token}
	for ok := true; ok; ok = task.Sleep(ctx, 100*time.Millisecond) {
		view, err := node.View(ctx)
		for i := range l.Nodes {
			if err == nil && view.NameOf(view.Leader) == l.name(i) {
				return i
			}
		}
	}
	return noLeader
}

func (l *localCluster) printUsage(pids []int, leader int) {
	var b strings.Builder
	var urls []string
	fmt.Fprintf(&b, "\nThe cluster is ready:\n")
	for i, pid := range pids {
		urls = append(urls, l.url(i))
		fmt.Fprintf(&b, "  %s  %s  process %d\n", l.name(i), urls[i], pid)
	}

	fmt.Fprintf(&b, "Download through it, in another terminal and in any Go module:\n  export GOPROXY='%s'\n", strings.Join(urls, "|"))
	if l.GOSUMDB != "" {
		fmt.Fprintf(&b, "  export GOSUMDB=%s\n", printable.Shell(l.GOSUMDB))
	}

	// The empty module cache makes each download reach the mirror.
	const download = "GOMODCACHE=$(mktemp -d) go mod download -modcacherw"
	fmt.Fprintf(&b, "  %s\n", download)

	victim, role := leader, "the leader"
	if leader == noLeader {
		victim, role = 0, "a node"
	}
	survivor := (victim + 1) % len(pids)

	status := printable.Shell(l.executable, "cluster", "status",
		"--peer", l.peerAddr(survivor), "--cluster-token-file", l.Token)
	if len(pids) == 1 {
		fmt.Fprintf(&b, "Check the status:\n  %s\n", status)
	} else {
		fmt.Fprintf(&b, "Or watch it in a browser:\n  %s/health\n", urls[survivor])
		fmt.Fprintf(&b, "Kill %s, %s:\n  kill -9 %d\n", role, l.name(victim), pids[victim])
		fmt.Fprintf(&b, "Check the status, which shows the failure after a few seconds:\n  %s\n", status)
		fmt.Fprintf(&b, "Download again, from the other nodes:\n  %s\n", download)
	}

	fmt.Fprintf(&b, "An interrupt (Ctrl-C) stops all; their data stays in %s.\n", l.Dir)
	l.out.Println(b.String())
}

// stopContexts holds the contexts whose cancellation triggers a graceful or an immediate shutdown.
type stopContexts struct {
	graceful  context.Context
	immediate context.Context
	release   func() // stops listening for signals, and cancels both contexts
}

// stopSignals returns the contexts that stop the nodes. A graceful shutdown begins when ctx is
// cancelled, the terminal closes, or the output pipe breaks, so that no node is left running. A
// second SIGINT or SIGTERM triggers an immediate shutdown.
func stopSignals(ctx context.Context) stopContexts {
	graceful, cancelGraceful := context.WithCancel(ctx)
	immediate, cancelImmediate := context.WithCancel(context.WithoutCancel(ctx))

	interrupts, hup := make(chan os.Signal, 2), make(chan os.Signal, 1)
	signal.Notify(interrupts, syscall.SIGINT, syscall.SIGTERM)
	signal.Notify(hup, syscall.SIGHUP, syscall.SIGPIPE)

	go func() {
		count := 0
		for {
			select {
			case <-immediate.Done():
				return
			case <-hup:
				cancelGraceful()
			case <-interrupts:
				count++
				if count > 1 {
					cancelImmediate()
				}
				cancelGraceful()
			}
		}
	}()

	release := func() {
		signal.Stop(interrupts)
		signal.Stop(hup)
		cancelGraceful()
		cancelImmediate()
	}
	return stopContexts{graceful: graceful, immediate: immediate, release: release}
}

func isReady(ctx context.Context, url string) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/readyz", nil)
	if err != nil {
		return false
	}

	resp, err := runfile.Client.Do(req)
	if err != nil {
		return false
	}
	resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}
