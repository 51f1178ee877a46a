"""python export.py MODEL FOLDER: exports a published classifier to ONNX, as a folder that Transformers.js loads."""

import sys
from pathlib import Path

import torch
from transformers import AutoModelForSequenceClassification, AutoTokenizer

name, folder = sys.argv[1], Path(sys.argv[2])
tokenizer = AutoTokenizer.from_pretrained(name)
model = AutoModelForSequenceClassification.from_pretrained(name, dtype=torch.float32).eval()

tokenizer.save_pretrained(folder)
model.config.save_pretrained(folder)
(folder / "onnx").mkdir(exist_ok=True)
sample = tokenizer("a first text", "a second one", return_tensors="pt")
inputs = ["input_ids", "attention_mask"]
torch.onnx.export(
    model,
    tuple(sample[each] for each in inputs),
    folder / "onnx/model.onnx",
    input_names=inputs,
    output_names=["logits"],
    dynamic_axes={each: {0: "batch", 1: "tokens"} for each in inputs},
    dynamo=False,
    opset_version=17,
)
