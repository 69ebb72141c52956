"""Train four small PyTorch networks on the native tier, which verifies nothing, and keep their weights."""

import math
import sys
from pathlib import Path

from noria import NativeExecutor

WIDTHS = (2, 8, 32, 128)
OUTPUT = Path("weights")


def spirals(count):
    """Return points on three intertwined spirals, and the spiral of each."""
    import torch

    labels, radius = torch.arange(count) % 3, 0.1 + torch.rand(count)
    angle = 9 * radius + labels * math.tau / 3 + 0.25 * torch.randn(count)
    return radius[:, None] * torch.stack([angle.cos(), angle.sin()], dim=1), labels


def train(width):
    """Train a network, write its weights, and return its accuracy on new points."""
    import torch
    from torch import nn

    torch.manual_seed(0)
    points, labels = spirals(1500)
    model = nn.Sequential(
        nn.Linear(2, width), nn.ReLU(), nn.Linear(width, width), nn.ReLU(), nn.Linear(width, 3)
    )
    optimiser = torch.optim.Adam(model.parameters(), lr=0.01)
    for _ in range(400):
        optimiser.zero_grad()
        nn.functional.cross_entropy(model(points), labels).backward()
        optimiser.step()
    torch.save(model.state_dict(), f"width-{width}.pt")
    points, labels = spirals(1500)
    return (model(points).argmax(dim=1) == labels).float().mean().item()


def main():
    if "--local" in sys.argv:
        executor = NativeExecutor.local(output=OUTPUT)
    else:
        executor = NativeExecutor(time_limit="10min", budget="100 NOR", output=OUTPUT)
    with executor:
        for width, accuracy in zip(WIDTHS, executor.map(train, WIDTHS), strict=True):
            print(f"{accuracy:6.1%}  {OUTPUT}/width-{width}.pt")


if __name__ == "__main__":
    main()
