"""What the tables share: the compared servers, and the format of their cells."""

from harness import Server, etcd_binary


def etcd_and(solder: str) -> list[Server]:
    return [Server("etcd", etcd_binary()), Server("Solder", solder)]


def megabytes(size_bytes: float) -> str:
    return f"{size_bytes / 1e6:.1f} MB"


def compared(template: str, rival: float, solder: float, is_rate: bool = False) -> list[str]:
    """Returns the cells of a rival and Solder, and marks a loss. A figure is a cost, unless it is a rate."""
    rival_cell, solder_cell = template.format(rival), template.format(solder)
    is_worse = solder < rival if is_rate else solder > rival
    if is_worse and solder_cell != rival_cell:
        solder_cell += " **(worse)**"
    return [rival_cell, solder_cell]


def cpu_ratio(rival: float, solder: float) -> str:
    _, cell = compared("{:.2f}", 1, solder / rival)
    return cell
