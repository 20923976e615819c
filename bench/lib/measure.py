"""One run of a workload with its figures, and the state of the machine around it."""
import os
import resource
import shutil
import subprocess
import tempfile
import threading
import time

import loads

TICK = os.sysconf("SC_CLK_TCK")


def machine_busy():
    """CPU seconds that all cores have worked, those taken by other guests included."""
    with open("/proc/stat", encoding="utf-8") as file:
        user, nice, system, _idle, _wait, interrupt, soft, steal = map(int, file.readline().split()[1:9])
    return (user + nice + system + interrupt + soft + steal) / TICK


class Quiet:
    """Waits until nothing else uses the machine, within a budget for the whole benchmark."""

    LIMIT = 0.25  # cores

    def __init__(self, budget):
        self.budget = budget

    def wait(self):
        """The number of cores at work when the waiting ended."""
        while True:
            busy, start = machine_busy(), time.time()
            time.sleep(0.5)
            cores = (machine_busy() - busy) / (time.time() - start)
            if cores <= self.LIMIT or self.budget <= 0:
                return cores
            self.budget -= time.time() - start


def fdatasyncs(folder, seconds=1.5):
    """How many appended blocks of 4 KiB the disk under `folder` makes durable in a second, one after the other."""
    path, block = os.path.join(folder, "fdatasync"), b"x" * 4096
    handle = os.open(path, os.O_CREAT | os.O_WRONLY, 0o600)
    count, start = 0, time.perf_counter()
    while time.perf_counter() - start < seconds:
        os.write(handle, block)
        os.fdatasync(handle)
        count += 1
    os.close(handle)
    os.unlink(path)
    return count / seconds


class Pauses:
    """The longest time for which the machine itself stood still: a thread that needs next to nothing makes one block durable, again and again."""

    REST = 0.02  # seconds

    def __init__(self, folder):
        self.path, self.longest_ms, self.over = os.path.join(folder, "pauses"), 0, threading.Event()
        self.thread = threading.Thread(target=self.watch)

    def watch(self):
        with open(self.path, "wb", buffering=0) as file:
            last = time.time()
            while not self.over.wait(self.REST):
                os.pwrite(file.fileno(), b"x" * 4096, 0)
                os.fdatasync(file)
                before, last = last, time.time()
                self.longest_ms = max(self.longest_ms, (last - before - self.REST) * 1000)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.over.set()
        self.thread.join()


def idle_shares(servers, seconds):
    """For each server, the share of a core that each of its processes takes without clients. As long again is left for what follows a start."""
    time.sleep(seconds)
    before = [server.tree() for server in servers]
    time.sleep(seconds)
    return [[(used - earlier.get(pid, 0)) / seconds for pid, used in server.tree().items()] for server, earlier in zip(servers, before)]


def one_run(server, case, seconds, protocol, quiet):
    """Runs one case and gives its row. A run that fails gives a row with the reason under `failed`."""
    server.before_run()
    cores_before = quiet.wait()
    ports = server.ports if case["gateway"] == "all" else server.ports[:1]
    # The logs lie in memory: on the data's disk they would slow the servers' writes.
    logs = tempfile.mkdtemp(prefix="quorate-bench-", dir="/dev/shm" if os.path.isdir("/dev/shm") else None)
    try:
        load = loads.maker(server, case["workload"], max(1, round(seconds)), protocol, logs)
        shares = [case["clients"] // len(ports) + (index < case["clients"] % len(ports)) for index in range(len(ports))]
        commands = [load.command(port, clients) for port, clients in zip(ports, shares) if clients]
        server_before, machine_before, client_before, start = server.cpu(), machine_busy(), clients_cpu(), time.time()
        running = [subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) for command in commands]
        said = [process.communicate()[0] for process in running]
        elapsed, client_cpu = time.time() - start, clients_cpu() - client_before
        time.sleep(0.3)  # PostgreSQL counts the CPU of a session's process when it has ended
        server_cpu, machine = server.cpu() - server_before, machine_busy() - machine_before
        row = dict(case, seconds=seconds, protocol=protocol, time=time.strftime("%Y-%m-%dT%H:%M:%S"), cores_before=round(cores_before, 2))
        if any(process.returncode for process in running):
            return dict(row, failed=" ".join(said)[-600:].strip())
        return dict(row, **figures(*load.results(said), server_cpu, machine, client_cpu, elapsed))
    finally:
        shutil.rmtree(logs, ignore_errors=True)


def settle_leaders(grid, case, protocol):
    """Runs a case unmeasured for longer than leaders take to follow their load, or to be spread again."""
    one_run(grid, case, 8, protocol, Quiet(0))


def clients_cpu():
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def figures(counts, latencies, server_cpu, machine, client_cpu, elapsed):
    latencies, transactions = sorted(latencies), counts["transactions"]
    at = lambda share: latencies[min(len(latencies) - 1, int(len(latencies) * share))] if latencies else None
    per_thousand = lambda cpu: round(cpu * 1000 / transactions, 4) if transactions else None
    return {
        **counts,
        "p50_ms": at(0.5), "p95_ms": at(0.95), "p99_ms": at(0.99), "max_ms": latencies[-1] if latencies else None,
        "server_cpu_per_1000": per_thousand(server_cpu),
        "client_cpu_per_1000": per_thousand(client_cpu),
        "server_cores": round(server_cpu / elapsed, 2),
        "other_cores": round((machine - server_cpu - client_cpu) / elapsed, 2),
    }
