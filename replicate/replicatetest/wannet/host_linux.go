package wannet

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

// Host is a simulated machine, with its own IP address and loopback interface.
type Host struct {
	netID      int64
	name, zone string
	addr       netip.Addr
	ns         *os.File // the host's network namespace; nil until it is created
	tun        *os.File // the user-space end of the host's TUN device

	flows map[netip.Addr]*flow // outgoing traffic by destination; guarded by Net.mu
}

// The MTU of the path to hosts of the same zone, and to all others.
const (
	zoneMTU = 65000
	wanMTU  = 1500
)

// Name returns the name that was given to [Net.Host].
func (h *Host) Name() string { return h.name }

// Addr returns the IP address at which other hosts reach this one.
func (h *Host) Addr() netip.Addr { return h.addr }

func (h *Host) namespace() string {
	return fmt.Sprintf("%s%d-%d-%s", namespacePrefix, os.Getpid(), h.netID, h.name)
}

// open creates the host's network namespace and TUN device.
func (h *Host) open() (err error) {
	name := h.namespace()
	if err := runIP("netns", "add", name); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, h.close())
		}
	}()

	if h.ns, err = os.Open(netnsDir + "/" + name); err != nil {
		return err
	}
	err = h.inNamespace(func() (err error) {
		h.tun, err = openTUN(device)
		return err
	})
	if err != nil {
		return err
	}

	zoneSubnet, err := h.addr.Prefix(24)
	if err != nil {
		return err
	}
	for _, args := range [][]string{
		{"link", "set", "lo", "up"},
		{"addr", "add", h.addr.String() + "/32", "dev", device},
		{"link", "set", device, "mtu", fmt.Sprint(zoneMTU), "up"},
		{"route", "add", zoneSubnet.String(), "dev", device},
		{"route", "add", "default", "dev", device, "mtu", "lock", fmt.Sprint(wanMTU)},
	} {
		if err := runIP(append([]string{"-n", name}, args...)...); err != nil {
			return err
		}
	}
	return nil
}

// close kills the host's processes and removes its network namespace.
func (h *Host) close() error {
	if h.tun != nil {
		_ = h.tun.Close() // removes the device, which makes [Net.route] return
	}
	if h.ns != nil {
		_ = h.ns.Close() // opened read-only, so the error does not matter
	}
	return removeNamespace(h.namespace())
}

// deliver injects an IP packet into the host's network stack.
func (h *Host) deliver(b []byte) error {
	_, err := h.tun.Write(b)
	return err
}

// inNamespace runs f on a thread in the host's namespace, so that its sockets belong to the host.
func (h *Host) inNamespace(f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread ends with this goroutine
		if err := unix.Setns(int(h.ns.Fd()), unix.CLONE_NEWNET); err != nil {
			done <- fmt.Errorf("enter the network namespace of host %q: %w", h.name, err)
			return
		}
		done <- f()
	}()
	return <-done
}

// Dial connects from the host to an address, which must be an IP address and a port.
func (h *Host) Dial(ctx context.Context, network, address string) (c net.Conn, err error) {
	if _, err := netip.ParseAddrPort(address); err != nil {
		// Reject host names, because they would be resolved on other threads, outside the host's
		// network namespace.
		return nil, err
	}
	err = h.inNamespace(func() (err error) {
		c, err = (&net.Dialer{}).DialContext(ctx, network, address)
		return err
	})
	return c, err
}

// Listen is like [net.Listen], but opens the socket in the host's network namespace.
func (h *Host) Listen(network, address string) (ln net.Listener, err error) {
	err = h.inNamespace(func() (err error) {
		ln, err = net.Listen(network, address)
		return err
	})
	return ln, err
}

// ListenPacket is like [net.ListenPacket], but opens the socket in the host's network namespace.
func (h *Host) ListenPacket(network, address string) (c net.PacketConn, err error) {
	err = h.inNamespace(func() (err error) {
		c, err = net.ListenPacket(network, address)
		return err
	})
	return c, err
}

// Client returns an HTTP client whose connections originate from the host. The caller must close
// its idle connections.
func (h *Host) Client() *http.Client {
	return &http.Client{Transport: &http.Transport{DialContext: h.Dial, MaxIdleConnsPerHost: 16}}
}

// Command returns a command that runs on the host. It is started through "ip netns exec", which
// replaces itself with the command, so the pid refers to the command itself.
func (h *Host) Command(ctx context.Context, name string, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, "ip", append([]string{"netns", "exec", h.namespace(), name}, args...)...)
}

func runIP(args ...string) error {
	out, err := exec.Command("ip", args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("ip %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}
