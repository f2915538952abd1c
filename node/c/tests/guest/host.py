"""A host program with default signal handling, which holds the leaf or the node of a module.

It reads one command on each line, and answers with one line. host.c has the same commands.
"""

import atexit
import importlib
import inspect
import logging
import os
import resource
import signal
import sys
import warnings

IS_LEAF = sys.argv[1] == "meshwork_leaf"
# Arguments by the names of their parameters. All other parameters get a key.
ARGUMENTS = {
    "fields": {"a": 1},
    "patch": {"a": 1},
    "operations": [{"op": "add", "amount": 1}],
    "merge": max,
    "amount": 1,
    "number": 1,
    "tag": 1,
    "timeout": 1,
    "is_on": True,
}


class Host(logging.Handler):
    opened = None
    watch = None
    last_record = ""

    def emit(self, record):
        self.last_record = f"{record.name} {record.getMessage()}"

    def do_open(self, folder):
        module = importlib.import_module(sys.argv[1])
        address = os.environ["ADDRESS"]
        if IS_LEAF:
            # Some tests end without a member, and all demand an empty standard error.
            warnings.simplefilter("ignore", module.UnsentWarning)
            self.opened = module.open(folder, os.environ["TICKET"], addresses=[address])
        else:
            self.opened = module.open(folder, "home", address)
        self.watch = self.opened.watch("fleet/")

    def do_close(self):
        self.opened.__exit__(None, None, None)
        self.opened = None
        self.watch = None

    def do_write(self, name):
        for number in range(10):
            self.opened.put(f"fleet/{name}/{number}", "1")
            if IS_LEAF:
                self.opened.append("readings/air", 1)

    def do_sync(self):
        getattr(self.opened, "sync" if IS_LEAF else "synced")(60)

    def do_count(self):
        return str(len(self.opened.keys("fleet/")))

    def do_calls(self):
        """Reports each call that does not name the fork as the reason of its failure."""
        names = [it for it in dir(self.opened) if it[0] != "_" and it not in ("close", "stop")]
        for name in names:
            try:
                self.call(name)
            except Exception as error:  # noqa: BLE001 - The test reports any other error.
                if "forked" in str(error):
                    continue
                return f"{name}: {error!r}"
            return name
        return str(next(self.watch))

    def call(self, name):
        method = getattr(self.opened, name)
        if not callable(method):
            return

        parameters = inspect.signature(method).parameters.values()
        required = [it.name for it in parameters if it.default is it.empty and it.kind is not it.VAR_POSITIONAL]
        result = method(*[ARGUMENTS.get(it, "fleet/child") for it in required])
        if hasattr(result, "__enter__"):
            result.__enter__()

    def do_log(self):
        logging.getLogger("meshwork").setLevel(logging.DEBUG)
        logging.getLogger("meshwork").addHandler(self)

    def do_logged(self):
        return self.last_record.replace("\n", " ")

    def do_fork(self):
        """The child answers this and the next commands. After its exit, the parent reports the status."""
        child = os.fork()
        return f"child {os.waitpid(child, 0)[1]}" if child else None

    def do_orphan(self):
        """The child lives until the test closes the standard input."""
        if os.fork() == 0:
            print("ok", flush=True)
            os.read(0, 1)
            os._exit(0)
        signal.pause()

    def do_timer(self):
        """Interrupts system calls each millisecond, and does not restart them."""
        signal.signal(signal.SIGALRM, lambda *_: None)
        signal.setitimer(signal.ITIMER_REAL, 0.001, 0.001)
        atexit.register(signal.setitimer, signal.ITIMER_REAL, 0)

    def do_sigwait(self):
        """The signal ends the process if any thread of the library accepts it."""
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
        os.kill(os.getpid(), signal.SIGUSR1)
        signal.sigwait([signal.SIGUSR1])

    def do_starve(self):
        importlib.import_module(sys.argv[1])
        resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))

    def do_atexit(self):
        atexit.register(lambda: (self.do_write("last"), self.do_close()))

    def do_exit(self):
        sys.exit(0)

    def do_nothing(self):
        """Shows that the host is alive."""


signal.signal(signal.SIGPIPE, signal.SIG_DFL)
host = Host()
# A child must not inherit buffered commands.
with open(0, "rb", buffering=0, closefd=False) as commands:
    for line in commands:
        command, *arguments = line.decode().strip().split(" ", 1)
        try:
            answer = getattr(host, f"do_{command}")(*arguments)
        except Exception as error:  # noqa: BLE001 - The test judges the error.
            answer = f"error {error}"
        print("ok" if answer is None else answer, flush=True)
