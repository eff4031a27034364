"""Runs a command under a container seccomp profile, through libseccomp as runc does.

Usage: seccomp.py PROFILE DENIED_PREFIX COMMAND...
System calls whose names start with DENIED_PREFIX are left out of the profile. Pass - for none.
"""

import ctypes
import json
import os
import sys

ALLOW, ERRNO = 0x7FFF0000, 0x00050000
OPERATORS = {"SCMP_CMP_EQ": 4, "SCMP_CMP_MASKED_EQ": 7}


class Comparison(ctypes.Structure):
    _fields_ = [
        ("index", ctypes.c_uint),
        ("operator", ctypes.c_int),
        ("value", ctypes.c_uint64),
        ("value_two", ctypes.c_uint64),
    ]


def action(name, errno):
    return ctypes.c_uint32({"SCMP_ACT_ALLOW": ALLOW, "SCMP_ACT_ERRNO": ERRNO | errno}[name])


def load(profile, denied_prefix):
    library = ctypes.CDLL("libseccomp.so.2")
    library.seccomp_init.restype = ctypes.c_void_p
    default = action(profile["defaultAction"], profile["defaultErrnoRet"])
    context = ctypes.c_void_p(library.seccomp_init(default))
    for rule in profile["syscalls"]:
        comparisons = [
            Comparison(it["index"], OPERATORS[it["op"]], it["value"], it.get("valueTwo", 0))
            for it in rule.get("args", [])
        ]
        array = (Comparison * len(comparisons))(*comparisons)
        wanted = action(rule["action"], rule.get("errnoRet", 1))
        for name in rule["names"]:
            number = library.seccomp_syscall_resolve_name(name.encode())
            # Runtimes also skip the calls that the library or the architecture lacks.
            if number >= 0 and not name.startswith(denied_prefix):
                code = library.seccomp_rule_add_array(context, wanted, number, len(array), array)
                assert code == 0, f"{name}: {code}"
    assert library.seccomp_load(context) == 0


path, denied_prefix, *command = sys.argv[1:]
with open(path) as file:
    load(json.load(file), denied_prefix)
os.execvp(command[0], command)
