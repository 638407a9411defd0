"""Takes the place of each program of a unit, and reports what happens to it as lines of JSON.

Arguments: the name of the unit, the mask of the signals that were ignored, and the command line of the program.
"""
import json, os, signal, socket, sys

unit, ignored, argv = sys.argv[1], int(sys.argv[2], 16), sys.argv[3:]
with open(f"/opt/standins/{unit}.json") as f:
    config = json.load(f)
last_signal = signal.Signals[config["KillSignal"]]

ORDERS = {signal.SIGRTMIN + i: name for i, name in enumerate(["ping", "describe", "fork", "exit 0", "exit 1"], 1)}
SIGNALS = {signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2, signal.SIGTERM}


def report(kind, **more):
    os.write(1, (json.dumps({"standin": unit, "kind": kind, "pid": os.getpid(), **more}) + "\n").encode())


def attempt(action):
    """Runs action in a child, which a filter of system calls may kill."""
    if (child := os.fork()) == 0:
        try:
            os._exit(0 if action() is not False else 1)
        except BaseException:
            os._exit(1)
    return "yes" if os.waitpid(child, 0)[1] == 0 else "no"


def rights():
    import ctypes, mmap, tempfile
    libc = ctypes.CDLL(None)

    def make_setuid():
        with tempfile.TemporaryFile(dir="/dev/shm") as f:
            os.fchmod(f.fileno(), 0o4700)

    actions = {
        "see /home": lambda: os.listdir("/home/open"),
        "see the host's /tmp": lambda: os.stat("/tmp/shared"),
        "see other users' processes": lambda: os.stat("/proc/1/stat"),
        "see the console": lambda: os.stat("/dev/console"),
        "open /dev/zero": lambda: open("/dev/zero"),
        "see the kernel's modules": lambda: os.stat("/usr/lib/modules/open"),
        "write to the cgroups": lambda: not os.statvfs("/sys/fs/cgroup").f_flag & os.ST_RDONLY,
        "write to /proc/sys/net": lambda: not os.statvfs("/proc/sys/net").f_flag & os.ST_RDONLY,
        "run /opt/standins/true": lambda: os.execv("/opt/standins/true", ["true"]),
        "map writable code": lambda: mmap.mmap(-1, 4096, prot=mmap.PROT_WRITE | mmap.PROT_EXEC),
        "make a user namespace": lambda: libc.unshare(0x10000000) == 0,
        "change its personality": lambda: libc.personality(0x0040000) >= 0,
        "read the clock's settings": lambda: libc.adjtimex(ctypes.create_string_buffer(512)) >= 0,
        "lower its priority": lambda: os.nice(1),
        "make a setuid file": make_setuid,
    }
    for family, kind in [("AF_INET", "SOCK_STREAM"), ("AF_UNIX", "SOCK_STREAM"), ("AF_NETLINK", "SOCK_RAW"), ("AF_PACKET", "SOCK_RAW")]:
        actions["open " + family] = lambda f=family, k=kind: socket.socket(getattr(socket, f), getattr(socket, k))
    for path in ["/usr/open", "/etc/open", "/var/open", "/home/open", *config["Paths"]]:
        actions["write to " + path] = lambda p=path: os.access(p, os.W_OK)
    return {"may " + name: attempt(action) for name, action in actions.items()}


def describe():
    facts = {"arguments": json.dumps(argv), "directory": os.getcwd(), "SIGPIPE ignored": str(ignored >> signal.SIGPIPE - 1 & 1)}
    facts |= {"env " + name: value for name, value in os.environ.items()}
    for line in open("/proc/self/status"):
        name, _, value = line.partition(":")
        if name in ("Uid", "Gid", "Umask", "CapEff", "CapAmb", "CapBnd", "NoNewPrivs"):
            facts[name] = " ".join(value.split())
    facts["Groups"] = str(sorted(set(os.getgroups()) | {os.getgid()}))
    for line in list(open("/proc/self/limits"))[1:]:
        facts[line[:26].strip()] = " ".join(line[26:].split())
    for kind in ("uts", "user", "net", "ipc"):
        facts["namespace " + kind] = os.readlink("/proc/self/ns/" + kind)
    for path in os.environ.get("RUNTIME_DIRECTORY", "").split(":"):
        if path:
            facts["mode of " + path] = oct(os.stat(path).st_mode & 0o7777)
    return facts | rights()


def say_ready():
    if address := os.environ.get("NOTIFY_SOCKET"):
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", address.replace("@", "\0", 1))


if argv[0] != config["Program"] or {"-t", "-tt", "-z", "-q", "reload", "stop"} & set(argv):
    report("event", text=f"user {os.getuid()} ran {json.dumps(argv)}")
    sys.exit()

signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS | set(ORDERS))
report("start", text="after the mount" if os.path.ismount("/mnt/late") else "before the mount")
say_ready()

who = "the program"
while (got := signal.sigwait(SIGNALS | set(ORDERS))) != last_signal:
    match ORDERS.get(got):
        case None:
            report("event", text=f"{who} got {got.name}")
        case "ping":
            report("ping")
        case "describe":
            report("describe", facts=describe())
        case "fork":
            if os.fork() == 0:
                who = "its child"
                report("fork")
        case order:
            sys.exit(int(order[-1]))
report("event", text=f"{who} got {got.name}")
