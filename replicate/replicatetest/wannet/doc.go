// Package wannet simulates several datacenters on one Linux machine, for tests with real processes.
// Each host is a network namespace with its own address and one TUN device. The test process
// forwards the IP packets between the devices, by rules that it can change at any time:
//
//	n, err := wannet.New(wannet.Config{Seed: 1})
//	defer n.Close()
//	a, err := n.Host("a", "eu")
//	b, err := n.Host("b", "us") // 10.77.2.1
//	n.Both("eu", "us", wannet.Policy{Delay: 40 * time.Millisecond, Rate: 100_000_000})
//	err = b.Command(ctx, "modmirror", "serve").Start() // listens at 10.77.2.1, and on a loopback of its own
//	conn, err := a.Dial(ctx, "tcp", "10.77.2.1:3000")
//	n.Set("eu", "us", wannet.Policy{Block: true}) // one way
//	n.Between("us", "eu").Delivered.Bytes         // the bytes that have arrived so far
//
// Nothing above IP is simulated, so the kernel's TCP reacts to delay, loss and full queues.
//
// # Why in user space
//
// Linux has its own network emulator, netem, but the kernels of small virtual machines and CI
// systems often lack it. This package needs only namespaces and TUN. It also counts every byte,
// delivered or dropped. With the same seed, the n-th packet from one zone to another gets the same
// random loss and jitter in every run.
//
// # Packets
//
// Between zones the MTU is 1500 bytes, so packet loss has the same effect as on the Internet.
// Within a zone the MTU is 65,000 and packets are forwarded immediately, so gigabit speeds need
// little CPU.
//
// # Requirements
//
// Linux, root, /dev/net/tun and iproute2; [Check] says what is missing. Namespaces are called
// mmwan-PID-NET-HOST, after the process that made them. Close removes them and their processes.
// [New] removes the namespaces of processes that no longer exist.
package wannet
